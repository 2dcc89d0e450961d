"""The two workers, which share one lease state machine (`session`) and one way to call a function (`job`).

`threaded` runs task functions in threads of the calling program. `supervisor` is `python -m apus worker`: it runs them in child processes
(`child`, `async_child`), which it can kill.
"""
