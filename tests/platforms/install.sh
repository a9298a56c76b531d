#!/usr/bin/env bash
# Install this checkout for Windows under Wine and for 64-bit ARM under QEMU: install.sh FOLDER
#
# Everything goes into FOLDER, which later runs reuse. The downloads come from the sources that apt, micromamba and uv are configured with.
set -euo pipefail

source_folder=$(realpath "$(dirname "$0")/../..")
python_version=$(cat "$source_folder/.python-version")

require_tools() {
    local missing=()
    command -v wine >/dev/null || missing+=("Wine (apt-get install --no-install-recommends wine wine64)")
    command -v ld >/dev/null || missing+=("ld (apt-get install binutils)")
    command -v micromamba >/dev/null || missing+=("micromamba, which fetches Python for both systems from conda-forge")
    command -v uv >/dev/null || missing+=("uv (pipx install uv)")
    command -v apt-get >/dev/null || missing+=("Debian 12, whose apt fetches QEMU and the C library for ARM")
    if [ "$(uname -sm)" != "Linux x86_64" ]; then
        missing+=("Linux on x86-64")
    fi
    if [ ${#missing[@]} -gt 0 ]; then
        echo "make platforms needs:" >&2
        printf '  %s\n' "${missing[@]}" >&2
        exit 1
    fi
}

install_windows_python() {
    echo "Downloading Python for Windows"
    rm -rf windows
    MAMBA_ROOT_PREFIX=$PWD/mamba micromamba create --quiet --yes --platform win-64 --prefix "$PWD/windows" \
        --channel conda-forge "python=$python_version"
    # Wine confuses lib with Lib, and a WMI query prevents Python from exiting.
    rm -rf windows/lib windows/DLLs/_wmi.pyd
    # Wine 8 lacks this library, from which cryptography takes its random numbers.
    printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' > windows/random.def
    ld -m i386pep --shared -e 0 -o windows/bcryptprimitives.dll windows/random.def
    # Wine 8 also lacks CopyFile2, without which shutil copies files itself.
    printf 'import _winapi\ndel _winapi.CopyFile2\n' > windows/Lib/sitecustomize.py
    touch "windows/complete-$python_version"
}

create_wine_prefix() (
    echo "Setting up Wine"
    rm -rf wine
    # The overrides disable Wine's own downloads and its desktop integration.
    export WINEPREFIX=$PWD/wine WINEDEBUG=-all WINEDLLOVERRIDES="mscoree=;mshtml=;winemenubuilder.exe="
    wine winecfg -v win10
    wineserver --wait
    touch wine/complete
)

install_arm_python() {
    echo "Downloading QEMU and Python for ARM"
    rm -rf arm apt
    mkdir -p apt/lists/partial apt/archives/partial
    touch apt/status
    # These options give apt a private state, so it needs no root rights and installs nothing on this computer.
    local options=(
        -qq
        -o "Dir::State::Lists=$PWD/apt/lists"
        -o "Dir::State::status=$PWD/apt/status"
        -o "Dir::Cache=$PWD/apt"
        -o APT::Architecture=arm64
        -o APT::Architectures::=arm64
        -o APT::Architectures::=amd64
        -o "APT::Sandbox::User=$(id -un)"
    )
    apt-get "${options[@]}" update
    apt-get "${options[@]}" install --yes --download-only --no-install-recommends libc6
    (cd apt/archives && apt-get "${options[@]}" download qemu-user-static:amd64)
    for package in apt/archives/*.deb; do
        dpkg --extract "$package" arm
    done
    MAMBA_ROOT_PREFIX=$PWD/mamba micromamba create --quiet --yes --platform linux-aarch64 --prefix "$PWD/arm/python" \
        --channel conda-forge "python=$python_version"
    # Python takes this script for its own executable, so its child processes are emulated too, without binfmt_misc.
    cat > arm/python/bin/emulated-python <<'END'
#!/bin/sh
bin=$(dirname "$(realpath "$0")")
exec "$bin/../../usr/bin/qemu-aarch64-static" -cpu cortex-a72 -L "$bin/../.." -0 "$0" "$bin/python3" "$@"
END
    chmod +x arm/python/bin/emulated-python
    touch "arm/complete-$python_version"
}

# Usage: install_chinwag PLATFORM PYTHON_VERSION TARGET [PACKAGE...]
install_chinwag() {
    echo "Installing Chinwag for $1"
    uv pip install --quiet --only-binary :all: --python-platform "$1" --python-version "$2" --target "$3" \
        --reinstall-package chinwag wheel/*.whl "${@:4}"
}

require_tools
mkdir -p "$1"
cd "$1"

[ -e "windows/complete-$python_version" ] || install_windows_python
[ -e wine/complete ] || create_wine_prefix
[ -e "arm/complete-$python_version" ] || install_arm_python

# The wheel is built from a source archive, which leaves out the stale modules of earlier builds.
rm -rf wheel
uv build --quiet --out-dir wheel "$source_folder"

install_chinwag x86_64-pc-windows-msvc "$python_version" windows/Lib/site-packages

# An update borrows pip if the installation has it, as on ARM here. On Windows, it has to use ensurepip.
arm_packages=arm/python/lib/python$python_version/site-packages
install_chinwag aarch64-manylinux_2_36 "$python_version" "$arm_packages" pip

# Compiling under QEMU is slow, and bytecode does not depend on the processor.
if command -v "python$python_version" >/dev/null; then
    "python$python_version" -m compileall -q "$arm_packages"/{chinwag,peer,protocol}
fi
