"""The default model beside scikit-learn, on public tables and real sensor logs."""
