"""The runtime in which the tests evaluate exported ONNX models.

ONNX Runtime has no wheel for Python 3.15, where the reference implementation takes its place.
"""

import sys

__all__ = ["InferenceSession"]

if sys.version_info < (3, 15):
    from onnxruntime import InferenceSession
else:
    from onnx.reference import ReferenceEvaluator as InferenceSession
