"""Tables that consist of several files, which may repeat or overlap each other."""
