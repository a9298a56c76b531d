"""ONNX export by tracing: a model's NumPy code runs once on proxy arrays that record each
operation.

Tracing avoids a second definition of each model, so the graph computes exactly what `predict` does,
in float64. An unsupported operation raises NotTraceable at export time.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import numpy as np
from numpy.lib.mixins import NDArrayOperatorsMixin
from numpy.typing import NDArray

if TYPE_CHECKING:
    from onnx import ModelProto, NodeProto

OPSET: Final = 18
"""ONNX opset of December 2022, the first in which every reduction takes its axes as an input. It
needs onnxruntime 1.14 or later.
"""

IR_VERSION: Final = 8
"""ONNX file format version that corresponds to OPSET."""

SAMPLE_ROWS: Final = 3
"""Number of rows in the tracing sample. The value is arbitrary, and the graph must not depend on
it.
"""


class NotTraceable(Exception):
    """The model uses an operation that cannot be translated to ONNX."""


class OnnxGraph:
    """The ONNX nodes and constants recorded during a trace."""

    def __init__(self) -> None:
        self.nodes: list[NodeProto] = []
        self.constants: dict[str, NDArray[Any]] = {}
        self._constant_names: dict[tuple[str, tuple[int, ...], bytes], str] = {}

    def add_input(self, name: str, sample: Any) -> TracedArray:
        """Return a proxy array that stands for a named input of the ONNX graph, with the dtype and
        shape of the example array `sample`.
        """
        return TracedArray(self, name, np.asarray(sample))

    def step(
        self, operation: str, inputs: Sequence[Any], value: Any, **attributes: Any
    ) -> TracedArray:
        """Append an operation to the ONNX graph, and return a proxy array for its output, with the
        dtype and shape of `value`.
        """
        from onnx import helper

        name = f"v{len(self.nodes)}"
        self.nodes.append(
            helper.make_node(operation, [self._name(x) for x in inputs], [name], **attributes)
        )
        return TracedArray(self, name, np.asarray(value))

    def _name(self, x: Any) -> str:
        if isinstance(x, TracedArray):
            return x.name
        # Equal constants are stored once, because a forest reads the same large tables on every
        # level of its trees.
        value = np.asarray(x)
        name = self._constant_names.setdefault(
            (value.dtype.str, value.shape, value.tobytes()), f"c{len(self.constants)}"
        )
        self.constants.setdefault(name, value)
        return name

    def build_model(
        self,
        inputs: Mapping[str, TracedArray],
        outputs: Mapping[str, TracedArray],
        metadata: Mapping[str, str],
    ) -> ModelProto:
        """Build and validate the ONNX model. The first dimension of every input and output is the
        number of rows.
        """
        from onnx import checker, helper, numpy_helper

        nodes = [
            *self.nodes,
            *(helper.make_node("Identity", [v.name], [name]) for name, v in outputs.items()),
        ]
        constants = [numpy_helper.from_array(value, name) for name, value in self.constants.items()]
        declared = [
            [_make_value_info(name, v) for name, v in side.items()] for side in (inputs, outputs)
        ]
        graph = helper.make_graph(nodes, "chinwag", declared[0], declared[1], constants)
        model = helper.make_model(
            graph,
            producer_name="chinwag",
            ir_version=IR_VERSION,
            opset_imports=[helper.make_opsetid("", OPSET)],
        )
        helper.set_model_props(model, dict(metadata))
        checker.check_model(model, full_check=True)
        return model


def _make_value_info(name: str, v: TracedArray) -> Any:
    from onnx import TensorProto, helper

    if v.value.dtype.kind in "OU":
        kind = TensorProto.STRING
    else:
        kind = helper.np_dtype_to_tensor_dtype(v.value.dtype)
    return helper.make_tensor_value_info(name, kind, ["rows", *v.value.shape[1:]])


class TracedArray(NDArrayOperatorsMixin):
    """A proxy array that records operations in an ONNX graph. It supports the subset of NumPy that
    the models use.
    """

    __array_priority__ = 1000

    def __init__(self, graph: OnnxGraph, name: str, value: Any) -> None:
        self.graph, self.name, self.value = graph, name, value

    @property
    def shape(self) -> tuple[int, ...]:
        return tuple(self.value.shape)

    @property
    def T(self) -> TracedArray:  # noqa: N802
        return self.graph.step("Transpose", [self], self.value.T)

    def __len__(self) -> int:
        raise NotTraceable("the number of rows is not known beforehand")

    def __array__(self, *_: Any, **__: Any) -> Any:
        raise NotTraceable("converts a traced value to a plain array")

    def __array_ufunc__(
        self, ufunc: np.ufunc, method: str, *inputs: Any, **options: Any
    ) -> TracedArray:
        write = UFUNCS.get(ufunc)
        if write is None or method != "__call__" or options:
            raise NotTraceable(f"uses {ufunc.__name__}")
        return write(self.graph, inputs, ufunc(*map(_value, inputs)))

    def __array_function__(
        self, function: Callable[..., Any], _: Any, args: Any, options: Any
    ) -> TracedArray:
        write = FUNCTIONS.get(function)
        if write is None:
            raise NotTraceable(f"uses {function.__name__}")
        return write(self.graph, args, options)

    def __getitem__(self, key: Any) -> TracedArray:
        """Select columns with `x[:, columns]`, where `columns` is a slice or an index array."""
        if not (isinstance(key, tuple) and len(key) == 2 and key[0] == slice(None)):
            raise NotTraceable("indexes something other than columns")
        columns = np.arange(self.shape[1])[key[1]]
        return self.graph.step("Gather", [self, columns], self.value[key], axis=1)

    def take_from(self, table: Any) -> TracedArray:
        """Use this array's values as indices into the constant 1-D array `table`, by adding a
        Gather node to the ONNX graph.
        """
        return self.graph.step("Gather", [table, self], table[self.value], axis=0)

    def sum(self, axis: int | None = None, keepdims: bool = False) -> TracedArray:
        return _reduce("ReduceSum", np.sum, self, axis, keepdims)

    def max(self, axis: int | None = None, keepdims: bool = False) -> TracedArray:
        return _reduce("ReduceMax", np.max, self, axis, keepdims)

    def min(self, axis: int | None = None, keepdims: bool = False) -> TracedArray:
        return _reduce("ReduceMin", np.min, self, axis, keepdims)

    def argmax(self, axis: int) -> TracedArray:
        return self.graph.step(
            "ArgMax", [self], self.value.argmax(axis=axis), axis=axis, keepdims=0
        )

    def argmin(self, axis: int) -> TracedArray:
        return self.graph.step(
            "ArgMin", [self], self.value.argmin(axis=axis), axis=axis, keepdims=0
        )

    def astype(self, dtype: Any) -> TracedArray:
        from onnx import helper

        value = self.value.astype(dtype)
        return self.graph.step(
            "Cast", [self], value, to=helper.np_dtype_to_tensor_dtype(value.dtype)
        )


def gather_labels(index: TracedArray, labels: Sequence[str]) -> TracedArray:
    """Map traced class indices to their string labels."""
    return index.take_from(np.array(labels, dtype=object))


def _value(x: Any) -> Any:
    return x.value if isinstance(x, TracedArray) else x


def _promote_types(inputs: Sequence[Any]) -> list[Any]:
    """Cast all inputs to float64 if any of them is float64, because ONNX does not promote types."""
    is_float = any(np.asarray(_value(x)).dtype == np.float64 for x in inputs)
    if not is_float:
        return list(inputs)
    promoted: list[Any] = []
    for x in inputs:
        if isinstance(x, TracedArray):
            promoted.append(x if x.value.dtype == np.float64 else x.astype(np.float64))
        else:
            promoted.append(np.asarray(x, dtype=np.float64))
    return promoted


def _map_operation(operation: str) -> Callable[[OnnxGraph, Sequence[Any], Any], TracedArray]:
    return lambda graph, inputs, value: graph.step(operation, _promote_types(inputs), value)


def _square(graph: OnnxGraph, inputs: Sequence[Any], value: Any) -> TracedArray:
    return graph.step("Mul", [inputs[0], inputs[0]], value)


def _cosine(graph: OnnxGraph, inputs: Sequence[Any], value: Any) -> TracedArray:
    """Record cos(x) as 1 - 2 sin²(x / 2), because onnxruntime before 1.29 has no float64 cosine."""
    sine = graph.step("Sin", [inputs[0] / 2.0], np.sin(_value(inputs[0]) / 2.0))
    result: TracedArray = 1.0 - 2.0 * (sine * sine)
    return result


def _reduce(
    operation: str, function: Callable[..., Any], x: TracedArray, axis: int | None, keepdims: bool
) -> TracedArray:
    if axis is None:
        raise NotTraceable("reduces over the rows")
    value = function(x.value, axis=axis, keepdims=keepdims)
    return x.graph.step(
        operation, [x, np.array([axis], dtype=np.int64)], value, keepdims=int(keepdims)
    )


def _where(graph: OnnxGraph, args: Any, options: Any) -> TracedArray:
    condition, yes, no = args
    return graph.step(
        "Where", [condition, *_promote_types([yes, no])], np.where(*map(_value, args))
    )


def _concatenate(graph: OnnxGraph, args: Any, options: Any) -> TracedArray:
    pieces, axis = args[0], options.get("axis", args[1] if len(args) > 1 else 0)
    if axis == 0:
        raise NotTraceable("concatenates rows")
    return graph.step(
        "Concat",
        _promote_types(pieces),
        np.concatenate([_value(p) for p in pieces], axis=axis),
        axis=axis,
    )


def _take_along_axis(graph: OnnxGraph, args: Any, options: Any) -> TracedArray:
    return graph.step(
        "GatherElements",
        args,
        np.take_along_axis(_value(args[0]), _value(args[1]), **options),
        **options,
    )


def _clip(graph: OnnxGraph, args: Any, options: Any) -> TracedArray:
    x, low, high = args
    bounded = x if low is None else np.maximum(x, low)
    result: TracedArray = bounded if high is None else np.minimum(bounded, high)
    return result


def _method(name: str) -> Callable[[OnnxGraph, Any, Any], TracedArray]:
    def write(graph: OnnxGraph, args: Any, options: Any) -> TracedArray:
        result: TracedArray = getattr(args[0], name)(*args[1:], **options)
        return result

    return write


UFUNCS: Final[Mapping[np.ufunc, Callable[[OnnxGraph, Sequence[Any], Any], TracedArray]]] = {
    np.add: _map_operation("Add"),
    np.subtract: _map_operation("Sub"),
    np.multiply: _map_operation("Mul"),
    np.divide: _map_operation("Div"),
    np.matmul: _map_operation("MatMul"),
    np.maximum: _map_operation("Max"),
    np.minimum: _map_operation("Min"),
    np.power: _map_operation("Pow"),
    np.exp: _map_operation("Exp"),
    np.log: _map_operation("Log"),
    np.sqrt: _map_operation("Sqrt"),
    np.cos: _cosine,
    np.tanh: _map_operation("Tanh"),
    np.abs: _map_operation("Abs"),
    np.negative: _map_operation("Neg"),
    np.square: _square,
    np.isnan: _map_operation("IsNaN"),
    np.greater: _map_operation("Greater"),
    np.less: _map_operation("Less"),
    np.equal: _map_operation("Equal"),
    np.logical_not: _map_operation("Not"),
}

FUNCTIONS: Final[Mapping[Callable[..., Any], Callable[[OnnxGraph, Any, Any], TracedArray]]] = {
    np.where: _where,
    np.concatenate: _concatenate,
    np.clip: _clip,
    np.take_along_axis: _take_along_axis,
    np.sum: _method("sum"),
    np.max: _method("max"),
    np.argmax: _method("argmax"),
    np.argmin: _method("argmin"),
}
