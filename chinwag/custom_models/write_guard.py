"""Protection of the owner's files from the code that runs in this process, whatever paths it uses.

There are three lines of defence:

1. Python's file functions and the compiled writers in `LIBRARY_FUNCTIONS` are redirected to a
   `FileOverlay`, so the code keeps working.
2. An audit hook refuses any other write that the interpreter sees.
3. On Linux, the kernel refuses the remaining ones. Where it cannot, other programs are not started.

This protects against accidents, not against hostile code. It cannot be undone, so it belongs in a
child process.
"""

from __future__ import annotations

import errno
import functools
import inspect
import io
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from . import landlock
from .file_overlay import FileOverlay

Function = Callable[..., Any]

WRITE_FLAGS: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_APPEND

DEVICE_FOLDERS: Final = ("/dev", "/proc")
"""Folders that hold no documents, but that shared memory and GPU drivers write to."""

DOWNLOAD_CACHES: Final = {
    "HF_HOME": "~/.cache/huggingface",
    "HF_HUB_CACHE": "",
    "HF_DATASETS_CACHE": "",
    "TFDS_DATA_DIR": "~/tensorflow_datasets",
}
"""The variable and the default of each download cache that compiled code reads and writes. These
folders stay writable.
"""

LIBRARY_FUNCTIONS: Final[dict[str, list[tuple[str, int, str, str | None]]]] = {
    "torch.serialization": [("save", 1, "f", "w")],
    "torch.jit._script": [("RecursiveScriptModule.save", 1, "f", "w")],
    "safetensors": [("serialize_file", 1, "filename", "w"), ("safe_open", 0, "filename", "r")],
    "h5py._hl.files": [("File.__init__", 1, "name", None)],
    "xgboost.core": [("Booster.save_model", 1, "fname", "w")],
    "lightgbm.basic": [("Booster.save_model", 1, "filename", "w")],
    "pyarrow.parquet.core": [("ParquetWriter.__init__", 1, "where", "w")],
    "sqlite3.dbapi2": [("connect", 0, "database", "a")],
}
"""Compiled functions that open files, keyed by module: their name, the position and name of the
path, and the mode of `open`.

Without a mode, the function takes it as its next argument.
"""

QUERY_PROGRAMS: Final = frozenset(
    {"uname", "sysctl", "lscpu", "ldconfig", "file", "ver", "wmic", "nvidia-smi"}
)
"""Programs that libraries start to learn about the computer. They change no file."""

AUDITED_PATHS: Final = {
    "os.remove": (0,),
    "os.rmdir": (0,),
    "os.mkdir": (0,),
    "os.rename": (0, 1),
    "os.link": (0, 1),
    "os.symlink": (1,),
    "os.truncate": (0,),
    "_winapi.CopyFile2": (1,),
}
"""The audit events other than "open" that change a file, and the positions of the paths among their
arguments.
"""

LOW_LEVEL_MODULES: Final = frozenset({"posix", "nt", "_io"})
"""Modules that the import system relies on. Their functions are not replaced."""

SCRATCH_VARIABLE: Final = "CHINWAG_PROTECTED_SCRATCH"
"""Environment variable that holds the scratch folder of a protected process, so that a child can
protect itself in the same way.
"""

_START_PROGRAM: Final = subprocess.Popen.__init__


def protect_files(scratch: Path) -> None:
    """Send every later change to a file to the folder `scratch`, or refuse it."""
    sys.dont_write_bytecode = True
    scratch = scratch.resolve()
    temporary = scratch / "temporary"
    temporary.mkdir(exist_ok=True)
    os.environ[SCRATCH_VARIABLE] = str(scratch)
    tempfile.tempdir = os.environ["TMPDIR"] = str(temporary)
    writable = [*DEVICE_FOLDERS, *_find_download_caches(temporary)]
    is_enforced = landlock.restrict_writes([str(scratch), *writable])
    _WriteGuard(FileOverlay(str(scratch), writable)).install()
    if not is_enforced:
        skip_programs(lambda: True)


def start_guarded_program(arguments: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a program even where others are skipped. The program must call `protect_files` if
    SCRATCH_VARIABLE is set.
    """
    process: subprocess.Popen[bytes] = subprocess.Popen.__new__(subprocess.Popen)
    _START_PROGRAM(process, arguments, **options)
    return process


def _find_download_caches(temporary: Path) -> list[str]:
    """Return the download caches that exist. The others are pointed to the folder `temporary`."""
    found = []
    for variable, default in DOWNLOAD_CACHES.items():
        folder = os.path.expanduser(os.environ.get(variable, default))
        if os.path.isdir(folder):
            found.append(os.path.realpath(folder))
        elif folder:
            os.environ[variable] = str(temporary / variable)
    return found


class _WriteGuard:
    """Replaces the file functions of this process with ones that use an overlay."""

    def __init__(self, overlay: FileOverlay) -> None:
        self._overlay = overlay
        self._thread = threading.local()

    def install(self) -> None:
        overlay = self._overlay
        replacements: dict[Function, Function] = {
            io.open: self._redirect_open(io.open, 0, "file", None),
            os.open: self._redirect(os.open, 0, "path", self._translate_flags),
            os.mkdir: self._redirect(
                os.mkdir, 0, "path", lambda path, *_: overlay.for_creating(path)
            ),
            os.symlink: self._redirect(
                os.symlink, 1, "dst", lambda path, *_: overlay.for_creating(path)
            ),
            # A hard link would lead to the real file.
            os.link: lambda src, dst, **_: shutil.copyfile(src, dst),
            shutil.copy2: shutil.copy,  # On Windows, copy2 does not go through `open`.
            os.listdir: self._replace(
                os.listdir, lambda path: [entry.name for entry in overlay.list_entries(path)]
            ),
            os.scandir: self._replace(
                os.scandir, lambda path: _Entries(overlay.list_entries(path))
            ),
            shutil.rmtree: self._replace_removal(shutil.rmtree),
        }
        function: Function
        for function in (
            os.stat,
            os.lstat,
            os.access,
            os.chdir,
            os.path.exists,
            os.path.isfile,
            os.path.isdir,
        ):
            replacements[function] = self._redirect_open(function, 0, "path", "r")
        for function in (os.chmod, os.utime, os.truncate):
            replacements[function] = self._redirect_open(function, 0, "path", "a")
        for function in (os.remove, os.unlink, os.rmdir):
            replacements[function] = self._replace_removal(function)
        for function in (os.rename, os.replace):
            replacements[function] = self._replace_move(function)
        _rebind(replacements)
        for name in LIBRARY_FUNCTIONS.keys() & sys.modules.keys():
            self._patch_library(sys.modules[name])
        sys.meta_path.insert(0, self)
        sys.addaudithook(self._audit)

    # Libraries that are imported later are patched as soon as their module has run.

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name in LIBRARY_FUNCTIONS else None
        if spec is None:
            return None
        loader: Any = spec.loader
        execute = loader.exec_module

        def execute_and_patch(module: ModuleType) -> None:
            execute(module)
            self._patch_library(module)

        loader.exec_module = execute_and_patch
        return spec

    def _patch_library(self, module: ModuleType) -> None:
        for qualified_name, position, keyword, mode in LIBRARY_FUNCTIONS[module.__name__]:
            class_name, _, name = qualified_name.rpartition(".")
            owner = getattr(module, class_name, None) if class_name else module
            function = getattr(owner, name, None)
            if function is None:  # Another version of the library.
                continue
            replacement = self._redirect_open(function, position, keyword, mode)
            if class_name:
                setattr(owner, name, replacement)
            else:
                _rebind({function: replacement})

    # The overlay uses the replaced functions too, and must see the real files.

    @property
    def _is_bypassed(self) -> bool:
        return getattr(self._thread, "is_bypassed", False)

    @contextmanager
    def _bypass(self) -> Iterator[None]:
        was_bypassed = self._is_bypassed
        self._thread.is_bypassed = True
        try:
            yield
        finally:
            self._thread.is_bypassed = was_bypassed

    def _redirect(
        self,
        function: Function,
        position: int,
        keyword: str,
        translate: Callable[[str, Any, Any], str],
    ) -> Function:
        """Wrap a function so that its path argument passes through `translate`, which also gets the
        later arguments and the keywords.
        """

        @functools.wraps(function, updated=())
        def redirected(*arguments: Any, **keywords: Any) -> Any:
            given: Any = arguments[position] if position < len(arguments) else keywords.get(keyword)
            if self._is_bypassed or not _is_path(given):
                return function(*arguments, **keywords)
            path = os.fsdecode(given)
            with self._bypass():
                translated = translate(path, arguments[position + 1 :], keywords)
            if translated == path:
                return function(*arguments, **keywords)
            _refuse_folder_descriptors(path, keywords)
            if position < len(arguments):
                return function(
                    *arguments[:position], translated, *arguments[position + 1 :], **keywords
                )
            return function(*arguments, **(keywords | {keyword: translated}))

        return redirected

    def _redirect_open(
        self, function: Function, position: int, keyword: str, fixed_mode: str | None
    ) -> Function:
        def translate(path: str, later: Sequence[Any], keywords: dict[str, Any]) -> str:
            mode = fixed_mode or (later[0] if later else keywords.get("mode")) or "r"
            if keyword == "database" and path.startswith(("file:", ":memory:")):
                return self._translate_sqlite_uri(path)
            if "x" in mode or mode == "w-":
                return self._overlay.for_creating(path)
            if "w" in mode:
                return self._overlay.for_replacing(path)
            if "a" in mode or "+" in mode:
                return self._overlay.for_updating(path)
            return self._overlay.for_reading(path)

        return self._redirect(function, position, keyword, translate)

    def _translate_sqlite_uri(self, uri: str) -> str:
        if ":memory:" in uri or "mode=memory" in uri or "mode=ro" in uri:
            return uri
        path, mark, options = uri.removeprefix("file:").partition("?")
        return f"file:{self._overlay.for_updating(path)}{mark}{options}"

    def _translate_flags(self, path: str, later: Sequence[Any], keywords: dict[str, Any]) -> str:
        flags = later[0] if later else keywords["flags"]
        if not flags & WRITE_FLAGS:
            return self._overlay.for_reading(path)
        _refuse_folder_descriptors(path, keywords)
        if flags & os.O_EXCL and flags & os.O_CREAT:
            return self._overlay.for_creating(path)
        return self._overlay.for_updating(path)

    def _replace(self, function: Function, substitute: Callable[[str], Any]) -> Function:
        def replaced(path: Any = ".") -> Any:
            if self._is_bypassed or not isinstance(path, str | os.PathLike):
                return function(path)
            with self._bypass():
                return substitute(os.fspath(path))

        return replaced

    def _replace_removal(self, function: Function) -> Function:
        def remove(path: Any, *arguments: Any, **keywords: Any) -> None:
            if self._is_bypassed:
                function(path, *arguments, **keywords)
                return
            _refuse_folder_descriptors(path, keywords)
            with self._bypass():
                self._overlay.remove(
                    os.fsdecode(path), lambda copy: function(copy, *arguments, **keywords)
                )

        return remove

    def _replace_move(self, function: Function) -> Function:
        def move(src: Any, dst: Any, **keywords: Any) -> None:
            _refuse_folder_descriptors(src, keywords)
            with self._bypass():
                self._overlay.move(os.fsdecode(src), os.fsdecode(dst), function)

        return move

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Refuse a change outside the writable folders that the replaced functions did not
        redirect.
        """
        if event == "open":
            positions: tuple[int, ...] = (0,) if arguments[2] & WRITE_FLAGS else ()
        else:
            positions = AUDITED_PATHS.get(event, ())
        for path in (
            arguments[position] for position in positions if _is_path(arguments[position])
        ):
            with self._bypass():
                real = self._overlay.resolve(
                    os.fsdecode(path), follows_link=event in ("open", "os.truncate")
                )
            if not self._overlay.is_writable(real):
                raise _make_refusal(path)


class _Entries:
    """The entries of a folder, with the interface of the result of `os.scandir`."""

    def __init__(self, entries: list[os.DirEntry[str]]) -> None:
        self._entries = iter(entries)

    def __iter__(self) -> _Entries:
        return self

    def __next__(self) -> os.DirEntry[str]:
        return next(self._entries)

    def __enter__(self) -> _Entries:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._entries = iter(())


def _is_path(value: Any) -> bool:
    return isinstance(value, str | bytes | os.PathLike) and bool(os.fspath(value))


def _make_refusal(path: Any) -> PermissionError:
    return PermissionError(errno.EACCES, "A dry run may not change this file", path)


def _refuse_folder_descriptors(path: Any, keywords: dict[str, Any]) -> None:
    """Raise PermissionError if a path is relative to an open folder, since it cannot be resolved
    then.
    """
    if any(name.endswith("dir_fd") and value is not None for name, value in keywords.items()):
        raise _make_refusal(path)


def _rebind(replacements: dict[Function, Function]) -> None:
    """Replace functions in every loaded module, since many have imported them under a name of their
    own.
    """
    # A compiled function does not become a method when a class refers to it, so neither may its
    # replacement.
    substitutes = {
        old: staticmethod(new) if inspect.isbuiltin(old) else new
        for old, new in replacements.items()
    }
    # Only values of these types are looked up, because others may not be hashable. A lookup by `id`
    # would call the audit hooks for every global of every module.
    kinds = tuple({type(old) for old in replacements})
    for module_name, module in list(sys.modules.items()):
        if module_name in LOW_LEVEL_MODULES or not issubclass(type(module), ModuleType):
            continue
        # This does not trigger the import of a lazy module.
        namespace = object.__getattribute__(module, "__dict__")
        for name, value in list(namespace.items()):
            if type(value) in kinds and value in substitutes:
                namespace[name] = substitutes[value]


def skip_programs(is_active: Callable[[], bool]) -> None:
    """Replace every program that this process starts while `is_active()` with one that does
    nothing, except for QUERY_PROGRAMS.
    """
    start_program: Function = subprocess.Popen.__init__
    run_command = os.system

    def run_or_skip(command: str) -> int:
        if is_active():
            return 0
        return run_command(command)

    def start_or_skip(self: Any, args: Any, *arguments: Any, **keywords: Any) -> None:
        words = [os.fsdecode(args)] if _is_path(args) else list(map(os.fsdecode, args))
        if is_active() and Path(words[0]).stem not in QUERY_PROGRAMS:
            args = [sys.executable, "-c", ""]
            keywords |= {"shell": False, "executable": None}
        start_program(self, args, *arguments, **keywords)

    subprocess.Popen.__init__ = start_or_skip  # type: ignore[method-assign]
    _rebind({os.system: run_or_skip})
