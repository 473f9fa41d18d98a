from tests.robustness.power_cut.run import main

raise SystemExit(main())
