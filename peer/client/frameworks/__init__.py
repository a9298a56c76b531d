"""Access to the tensors of a user's model, with one module for each framework.

No framework is imported here. A module finds its framework in `sys.modules`, where the user's
script has put it.
"""
