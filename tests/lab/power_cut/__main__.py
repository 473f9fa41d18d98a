from tests.lab.power_cut.run import main

raise SystemExit(main())
