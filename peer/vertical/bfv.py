"""Additive shares of the integer matrix product A'B, computed under BFV homomorphic encryption
(SPEC 15.5).

The owner of A encrypts its rows under a single-use key. The owner of B multiplies them by each of
its columns, and adds the products to a fresh encryption of a uniform mask. SEAL provides no circuit
privacy: the noise of that sum depends on B. Switching to the last modulus rounds the noise away.
This step has had no cryptographic review; see docs/concepts/vertical-learning.md.
"""

from __future__ import annotations

import secrets
import sys
import tempfile
from functools import cache
from pathlib import Path
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from protocol.vertical import SLOTS, count_blocks
from protocol.wire import WireError

from ..learning.errors import DataError
from ..text.install_advice import format_install_command

Integers = NDArray[np.int64]

PLAIN_MODULUS: Final = 2**50 - 2**14 + 1
"""The largest 50-bit prime that allows batching."""

COEFFICIENT_BITS: Final = (60, 46, 46, 46, 20)
"""Sizes of the coefficient moduli. Their sum of 218 bits is the most that SEAL allows for 128-bit
security at this degree.
"""

PADDING_BYTES: Final = 10_000
"""Serialized objects are padded to a multiple of this size, because their compressed size varies by
some hundred bytes.
"""


def compute_scale(rows: int) -> int:
    """Return the fixed-point scale for values in [-1, 1] under homomorphic encryption.

    It is the largest power of two for which a dot product of length `rows` cannot overflow the
    plaintext modulus.
    """
    return 1 << ((PLAIN_MODULUS // 2 // rows).bit_length() - 1) // 2


def to_signed(values: Integers) -> Integers:
    """Reduce integers modulo the BFV plaintext modulus t to the signed range from -t/2 to t/2."""
    return (values + PLAIN_MODULUS // 2) % PLAIN_MODULUS - PLAIN_MODULUS // 2


def import_seal() -> Any:
    """Import TenSEAL's binding of Microsoft SEAL, or raise DataError if it is not installed."""
    try:
        from tenseal import sealapi
    except ImportError:
        if sys.version_info >= (3, 15):
            raise DataError(
                "Vertical learning needs the TenSEAL library, which has no build for this Python.",
                "install Chinwag with the extra vertical on Python 3.14",
            ) from None
        raise DataError(
            "Vertical learning needs the TenSEAL library, which is not installed.",
            format_install_command("tenseal"),
        ) from None
    return sealapi


class Scheme:
    """A wrapper around Microsoft SEAL that sets up BFV homomorphic encryption and encodes, encrypts
    and serializes values.
    """

    def __init__(self) -> None:
        self.seal = seal = import_seal()
        parameters = seal.EncryptionParameters(seal.SCHEME_TYPE.BFV)
        parameters.set_poly_modulus_degree(SLOTS)
        parameters.set_coeff_modulus(seal.CoeffModulus.Create(SLOTS, list(COEFFICIENT_BITS)))
        parameters.set_plain_modulus(seal.Modulus(PLAIN_MODULUS))
        self.context = seal.SEALContext(parameters, True, seal.SEC_LEVEL_TYPE.TC128)
        self.encoder, self.evaluator = seal.BatchEncoder(self.context), seal.Evaluator(self.context)

    def encode(self, values: Integers) -> Any:
        plaintext = self.seal.Plaintext()
        self.encoder.encode(values.ravel().tolist(), plaintext)
        return plaintext

    def encrypt(self, public_key: Any, values: Integers) -> Any:
        ciphertext = self.seal.Ciphertext()
        self.seal.Encryptor(self.context, public_key).encrypt(self.encode(values), ciphertext)
        return ciphertext

    def serialize(self, item: Any) -> bytes:
        """Serialize a SEAL public key or ciphertext to zero-padded bytes.

        A temporary file is used because SEAL's Python binding can only write to a path.
        """
        with tempfile.TemporaryDirectory() as folder:
            item.save(str(path := Path(folder, "item")))
            data = path.read_bytes()
        return data + bytes(-len(data) % PADDING_BYTES)

    def load(self, item: Any, data: bytes) -> Any:
        """Deserialize `data` into `item`, an empty SEAL public key or ciphertext, and return it.

        Raises WireError if the bytes are invalid.
        """
        with tempfile.TemporaryDirectory() as folder:
            (path := Path(folder, "item")).write_bytes(data)
            try:
                item.load(self.context, str(path))
            except (RuntimeError, ValueError) as error:
                raise WireError(f"SEAL cannot load an object: {error}") from None
        return item

    def load_ciphertext(self, data: bytes, level: Any) -> Any:
        """Deserialize a BFV ciphertext. Raises WireError if it is malformed or not at the expected
        `level` of the modulus chain.
        """
        ciphertext = self.load(self.seal.Ciphertext(), data)
        if (
            ciphertext.parms_id() != level
            or ciphertext.size() != 2
            or ciphertext.is_ntt_form()
            or ciphertext.is_transparent()
        ):
            raise WireError("a ciphertext has the wrong modulus or form")
        return ciphertext


get_scheme = cache(Scheme)


class KeyHolder:
    """The party that encrypts its matrix A, of shape (rows, width), in the two-party homomorphic
    computation of A'B.

    It holds the secret key, which is never serialized.
    """

    def __init__(self, matrix: Integers) -> None:
        self._scheme = scheme = get_scheme()
        keys, self._public_key = scheme.seal.KeyGenerator(scheme.context), scheme.seal.PublicKey()
        keys.create_public_key(self._public_key)
        self._matrix = matrix
        self.decryptor = scheme.seal.Decryptor(scheme.context, keys.secret_key())

    def export_public_key(self) -> bytes:
        return self._scheme.serialize(self._public_key)

    def encrypt_block(self, index: int) -> bytes:
        """Encrypt block `index` of consecutive rows of this party's matrix, and return the
        serialized ciphertext.
        """
        block = _get_block(self._matrix, self._matrix.shape[1], index)
        return self._scheme.serialize(self._scheme.encrypt(self._public_key, block))

    def decrypt_share(self, product: bytes) -> Integers:
        """Decrypt one masked column of the two parties' matrix product, and return this party's
        additive share of it, of shape (width,).
        """
        scheme = self._scheme
        plaintext = scheme.seal.Plaintext()
        self.decryptor.decrypt(
            scheme.load_ciphertext(product, scheme.context.last_parms_id()), plaintext
        )
        return _sum_slots(np.array(scheme.encoder.decode_int64(plaintext)), self._matrix.shape[1])


class Multiplier:
    """The party that multiplies another party's encrypted matrix A by its own plaintext matrix B to
    compute A'B.

    `share` is its additive share of the product, and `holder_width` is the number of columns of A.
    """

    def __init__(self, matrix: Integers, public_key: bytes, holder_width: int) -> None:
        self._scheme = scheme = get_scheme()
        self._matrix, self._holder_width, self._absorbed = matrix, holder_width, 0
        self.block_count = count_blocks(len(matrix), holder_width)
        key = scheme.load(scheme.seal.PublicKey(), public_key)
        masks = [_draw_mask() for _ in matrix.T]
        self.share = np.column_stack([_sum_slots(-mask, holder_width) for mask in masks])
        self.totals = [scheme.encrypt(key, mask) for mask in masks]
        for total in self.totals:
            scheme.evaluator.transform_to_ntt_inplace(total)

    def absorb_block(self, block: bytes) -> None:
        """Multiply the next encrypted block of the other party's rows by each local column, and add
        the results to encrypted running sums.
        """
        scheme, evaluator = self._scheme, self._scheme.evaluator
        ciphertext = scheme.load_ciphertext(block, scheme.context.first_parms_id())
        term = scheme.seal.Ciphertext()
        evaluator.transform_to_ntt_inplace(ciphertext)
        for column, total in zip(
            _get_block(self._matrix, self._holder_width, self._absorbed).T, self.totals, strict=True
        ):
            # SEAL rejects a zero factor, and skipping it would show in the timing. Multiply by one
            # instead and discard the result.
            is_zero = not column.any()
            factor = scheme.encode(np.repeat(column + is_zero, self._holder_width))
            evaluator.transform_to_ntt_inplace(factor, ciphertext.parms_id())
            evaluator.multiply_plain(ciphertext, factor, term)
            evaluator.add_inplace(term if is_zero else total, term)
        self._absorbed += 1
        if self._absorbed == self.block_count:
            for total in self.totals:
                evaluator.transform_from_ntt_inplace(total)

    def export_product(self, column: int) -> bytes:
        """Serialize one encrypted, masked column of the matrix product, for the party with the
        secret key to decrypt.

        The ciphertext is switched to the smallest modulus to round away data-dependent noise.
        Raises WireError if the column does not exist or some rows have not been multiplied yet.
        """
        if self._absorbed < self.block_count or column >= len(self.totals):
            raise WireError("the requested product does not exist")
        self._scheme.evaluator.mod_switch_to_inplace(
            self.totals[column], self._scheme.context.last_parms_id()
        )
        return self._scheme.serialize(self.totals[column])


def _get_block(matrix: Integers, holder_width: int, index: int) -> Integers:
    rows = SLOTS // holder_width
    if index * rows >= len(matrix):
        raise WireError("the requested block does not exist")
    return matrix[index * rows : (index + 1) * rows]


def _draw_mask() -> Integers:
    """Draw a uniformly random additive mask, with one value modulo the plaintext modulus for each
    slot of a BFV ciphertext.
    """
    while True:
        mask = np.frombuffer(secrets.token_bytes(8 * SLOTS), np.int64) & (2**50 - 1)
        if (mask < PLAIN_MODULUS).all():
            return to_signed(mask)


def _sum_slots(slots: Integers, width: int) -> Integers:
    """Return the column sums, modulo the plaintext modulus, of a matrix with `width` columns packed
    row by row into BFV slots.

    There are at most 2^13 terms below 2^49, so the sums fit in int64.
    """
    return to_signed(slots[: SLOTS // width * width].reshape(-1, width).sum(axis=0))
