"""A mutated daemon that starts quickly.

Importing Chinwag takes longer than most mutants need to be caught. The daemon is therefore forked
from a server process that has imported the original code, and the mutation is applied by replacing
the code of one function.
"""

import gc
import importlib
import inspect
import multiprocessing
import os
import sys
from pathlib import Path
from types import CodeType, FunctionType

import chinwag

from ..target import Daemon

ROOT = Path(__file__).parents[3]

CONTEXT = multiprocessing.get_context("forkserver")
CONTEXT.set_forkserver_preload([__name__, "peer.cli.root_command", "peer.peer_process"])


class ForkedDaemon(Daemon):
    """A daemon with `mutant` applied. Its trainer and the owner's commands run from the mutated
    source `tree`.
    """

    def __init__(self, home, tree, mutant, *, waits_for_rows=True):
        super().__init__(home, tree, waits_for_rows=waits_for_rows)
        self._tree = tree
        self._mutant = mutant

    def _launch(self):
        return ForkedProcess(run_daemon, self.home.path, self._tree, self._mutant)


class ForkedProcess:
    """The part of `subprocess.Popen` that `Daemon` uses. The function's first argument is a pipe
    that closes when this process ends.
    """

    def __init__(self, function, *arguments):
        reader, self._writer = CONTEXT.Pipe(duplex=False)
        self._process = CONTEXT.Process(target=function, args=(reader, *arguments))
        self._process.start()
        reader.close()

    def poll(self):
        return self._process.exitcode

    def kill(self):
        self._process.kill()

    def wait(self):
        self._process.join()


def run_daemon(pipe, home, tree, mutant):
    os.dup2(pipe.fileno(), 0)
    with (home / "daemon.log").open("ab") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    apply_mutation(mutant)
    sys.path.insert(0, str(tree))
    os.chdir(home)
    sys.exit(chinwag.main(["--home", str(home), "start", "--json", "--until-stdin-closes"]))


def apply_mutation(mutant):
    """Replace the code of the function that the mutant changes, in this process."""
    parts = Path(mutant.file).with_suffix("").parts
    module = importlib.import_module(".".join(parts).removesuffix(".__init__"))
    original, mutated = find_changed_function(mutant)
    functions = [
        item
        for item in gc.get_objects()
        if type(item) is FunctionType and item.__globals__ is vars(module)
    ]
    functions = [
        function for function in functions if locate(function.__code__) == locate(original)
    ]
    assert functions, f"{original.co_qualname} is not loaded"
    for function in functions:
        function.__code__ = mutated


def locate(code):
    return code.co_qualname, code.co_firstlineno


def find_changed_function(mutant):
    """Return the original and the mutated code of the function or method whose body the mutant
    changes.

    Return None if it changes anything else, such as a constant, a default value or several
    functions.
    """
    path = ROOT / mutant.file
    source = path.read_text(encoding="utf-8")
    original = compile(source, str(path), "exec", dont_inherit=True)
    mutated = compile(source.replace(mutant.old, mutant.new), str(path), "exec", dont_inherit=True)
    # This is the code of a module or of a class body.
    while not original.co_flags & inspect.CO_NEWLOCALS:
        if describe_own_code(original) != describe_own_code(mutated):
            return None
        pairs = zip(list_nested_code(original), list_nested_code(mutated), strict=True)
        changed = [(old, new) for old, new in pairs if describe_code(old) != describe_code(new)]
        if len(changed) != 1:
            return None
        [(original, mutated)] = changed
    if original.co_freevars != mutated.co_freevars or original.co_name.startswith("<"):
        return None
    return original, mutated


def list_nested_code(code):
    return [constant for constant in code.co_consts if isinstance(constant, CodeType)]


def describe_own_code(code):
    """Return what `code` does, without its nested code and without line numbers, which a mutation
    can shift.
    """
    constants = [
        repr(constant) for constant in code.co_consts if not isinstance(constant, CodeType)
    ]
    return code.co_code, code.co_names, code.co_varnames, constants


def describe_code(code):
    return describe_own_code(code), [describe_code(nested) for nested in list_nested_code(code)]
