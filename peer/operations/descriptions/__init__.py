"""Descriptions of studies, connections and the effects of an action, for every interface."""
