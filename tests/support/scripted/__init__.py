"""Scripted results of activities, for `ScriptedWorker`."""
