#!/usr/bin/env bash
# screenshot.sh [FILE [PAGE]]: takes a picture of the console with bin/chronik, in about three
# minutes. The picture shows latencies, so the machine should be idle. It needs Chromium (or
# CHRONIK_BROWSER), and the default ports.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
picture=$(realpath "${1:-$root/docs/features/console.png}")
browser=$(command -v "${CHRONIK_BROWSER:-chromium}") || { echo "screenshot.sh: Chromium is missing" >&2; exit 1; }
dir=$(mktemp -d) demo=
stop() { [ -z "$demo" ] || { kill "$demo" && wait "$demo"; demo=; }; }
trap 'stop || true; rm -rf "$dir"' EXIT

# run_demo SECONDS starts the demo, and leaves it running.
run_demo() {
  "$root/bin/chronik" dev --demo --data "$dir/dev" >"$dir/log" 2>&1 &
  demo=$!
  sleep "$1"
  kill -0 "$demo" || { cat "$dir/log" >&2; exit 1; }
}

# The first run writes the shop's history at once, and that peak would flatten the graphs. They
# begin anew with the second run, which nearly fills their shortest span of two minutes.
run_demo 45
stop
run_demo 115

flags=(--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
  --disable-component-update --disable-sync --hide-scrollbars "--window-size=1280,860")
[ "$(id -u)" != 0 ] || flags+=(--no-sandbox) # Chromium has no sandbox for root
"$browser" "${flags[@]}" --user-data-dir="$dir/browser" --screenshot="$dir/shot.png" \
  "http://127.0.0.1:6092/console/${2:-}" >"$dir/log" 2>&1 || { cat "$dir/log" >&2; exit 1; }
cp "$dir/shot.png" "$picture"
echo "wrote $picture"
