"""The state of quantization-aware training in a PyTorch module.

An *observer* records the range of a weight or an activation, and a *quantizer* derives its scale
and zero point from that range. The ranges are averaged like other buffers, and every device derives
the rest from the averages, so all devices quantize alike. A range that has seen no value is
infinite, and is shared as zero.
"""

from __future__ import annotations

import math
from typing import Any


class Quantization:
    """The observers and quantizers of one module. Most modules have none."""

    def __init__(self, model: Any) -> None:
        modules = [each for each in model.modules() if hasattr(each, "calculate_qparams")]
        self.observers = [each for each in modules if "min_val" in each._buffers]
        self._quantizers = [
            each
            for each in modules
            if "scale" in each._buffers and _get_observer(each) in self.observers
        ]
        for module in model.modules():
            observer = _get_observer(getattr(module, "weight_fake_quant", None))
            if observer in self.observers and not observer.min_val.numel():
                # A card needs the shape of a range per channel, which only an observation sets.
                module.weight_fake_quant(_fold_batch_norm(module))

    def find_ranges(self) -> set[int]:
        """Return the ids of the observers' bounds."""
        return {id(bound) for each in self.observers for bound in (each.min_val, each.max_val)}

    def find_scales(self) -> set[int]:
        return {id(each.scale) for each in self._quantizers}

    def find_zero_points(self) -> set[int]:
        return {id(each.zero_point) for each in self._quantizers}

    def apply_ranges(self) -> None:
        """Bring the observers and quantizers in line with ranges that have been overwritten."""
        for observer in self.observers:
            # The noise of differential privacy can reverse the bounds.
            if observer.min_val.isfinite().all():
                observer.max_val.clamp_(min=observer.min_val)
            if observer.min_val.ndim == 0 and observer.min_val == observer.max_val == 0:
                observer.min_val.fill_(math.inf)
                observer.max_val.fill_(-math.inf)
        for quantizer in self._quantizers:
            bounds = _get_observer(quantizer).min_val
            if bounds.numel() and bounds.isfinite().all():
                scale, zero_point = quantizer.calculate_qparams()
                quantizer.scale.resize_(scale.shape).copy_(scale)
                quantizer.zero_point.resize_(zero_point.shape).copy_(zero_point)


def _get_observer(quantizer: Any) -> Any:
    return getattr(quantizer, "activation_post_process", None)


def _fold_batch_norm(layer: Any) -> Any:
    """Return the weight that a layer quantizes, which includes a fused batch normalization."""
    weight = layer.weight.detach()
    norm = getattr(layer, "bn", None)
    if norm is None:
        return weight
    factors = norm.weight.detach() / (norm.running_var + norm.eps).sqrt()
    return (weight.movedim(0, -1) * factors).movedim(-1, 0)
