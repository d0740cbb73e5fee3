#!/bin/sh
# Usage: release.sh IMAGE VERSION DIRECTORY
# Copies the Helm chart and the manifest into DIRECTORY, and makes them name the image of a release. .goreleaser.yaml runs it.
set -eu

image=$1
version=$2
out=$3
here=$(dirname -- "$0")

mkdir -p "$out"
rm -rf "$out/helm" "$out/kubernetes"
cp -R "$here/helm" "$here/kubernetes" "$out"

# fill FILE SCRIPT writes a file of the copy through sed.
fill() {
	sed -e "$2" "$here/$1" >"$out/$1"
}

fill helm/walferry/Chart.yaml "s|^version: .*|version: $version|; s|^appVersion: .*|appVersion: \"$version\"|"
fill helm/walferry/values.yaml "s|^  repository: .*|  repository: $image|"
fill kubernetes/walferry.yaml "s|image: walferry:dev.*|image: $image:$version|"
