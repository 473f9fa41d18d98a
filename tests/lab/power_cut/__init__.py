"""The power-cut explorer: `python -m tests.lab.power_cut --seeds 200`, or `--seed 7` to repeat one seed.

`life` gives a real `cluster` a past and cuts its power. `fates` draws what `people` and disks do to the members'
directories. In a `trial`, `recovery` or `replacement` runs the product on those directories. `judge` compares the
result with the `truth` and with the `evidence` that the files still have; these three read the files with `formats`,
and use no code of the product. `test_cases` has scripted lives.

A seed fails if the judge finds one of these:
- a write that the files could still give and the result lacks;
- a lost write that a volume shows and the plan does not count, even if the plan warns of uncounted writes;
- a wrong value that the source's database did not have, even if the plan calls that database damaged;
- a wrong value that the files prove and the plan does not state, or that a put which cannot have failed would mend;
- a loss without a warning, a stated number that is far too large, or a warning about intact files;
- a false "damaged", "two histories", "cannot be compared" or "cannot be opened";
- a quorum that was called sound and does not start, or serves without a write that the files could give;
- a restore although every quorum has every write, or older data or another history chosen without a question;
- a wiped volume with an acknowledged write, if the survivors have neither that write nor a later version of its key;
- a question about a failed member that is only behind: the survivors have its rows and its log entries.

The judge accepts a wrong value that no file could reveal (docs/concepts/recovery.md#damage-that-cannot-be-detected). It
also accepts a wrong row that a lagging member removes by compaction when it catches up. If the structure of the
source's database is broken, the judge cannot tell which wrong values that database had. Where the files cannot show
which of two values is right, the product has to name the key in a question, and has to offer the true value as one
choice. The judge accepts a question about a volume whose log has requests beyond its database, because a log does not
show which requests have failed. It also accepts a question about a database that etcd has rebuilt without the snapshot
from which the cluster was restored.
"""
