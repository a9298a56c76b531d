"""What an owner can do with a running daemon, apart from the interface that asks for it.

The REST routes and standing consent call these modules, which use no web library.
"""
