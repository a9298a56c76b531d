"""The models that a device derives from the shared one and from its own rows. Nothing is sent.

`model_selection.py` chooses among them. `personalization.py` fits the variant `personalized`, and
`local_trees.py` the variant `auto`.
"""
