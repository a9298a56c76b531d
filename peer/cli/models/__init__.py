"""The commands that apply, evaluate, compare, export and publish trained models."""
