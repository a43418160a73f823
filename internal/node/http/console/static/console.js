// The console's only script: the theme, copy buttons, keyboard shortcuts and live views. All HTML
// comes from the server's templates; the script builds none from data.
"use strict";

const root = document.documentElement;

/**
 * Returns the browser's storage, which its settings may forbid.
 * @returns {Storage | undefined}
 */
function storage() {
  try {
    return localStorage;
  } catch {
    return undefined;
  }
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (root.dataset.theme ?? system) === "dark" ? "light" : "dark";
  root.dataset.theme = theme;
  if (theme === system) {
    storage()?.removeItem("chronik-theme"); // follow the system again
  } else {
    storage()?.setItem("chronik-theme", theme);
  }
}

/**
 * Copies the text of the element before a button.
 * @param {HTMLElement} button
 */
async function copy(button) {
  const source = button.previousElementSibling;
  if (!source) return;
  try {
    await navigator.clipboard.writeText(source.textContent ?? "");
    button.textContent = "Copied";
  } catch {
    getSelection()?.selectAllChildren(source); // plain HTTP has no clipboard, except on localhost
    button.textContent = "Selected";
  }
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

/** When the contents of the page were last known to be current. */
let confirmed = new Date();

/** @param {Date} date */
function clock(date) {
  return `${date.toISOString().slice(11, 19)} UTC`;
}

/** @param {string} why the page is out of date; "" if it is not */
function showStale(why) {
  const notice = document.getElementById("stale");
  const reason = document.getElementById("stale-why");
  if (!notice || !reason) return;
  const text = why && `${why} This page shows the last known state, from ${clock(confirmed)}.`;
  if (reason.textContent !== text) reason.textContent = text; // a screen reader repeats each change
  notice.hidden = !why;
  root.classList.toggle("stale", Boolean(why));
  // Until they are needed, no link of a page leaves its console.
  if (why) all("#consoles a").forEach((link) => link.setAttribute("href", link.dataset.url ?? ""));
}

/**
 * Returns what tells an element from its siblings in two versions of a page.
 * @param {Node} node
 */
function identity(node) {
  if (!(node instanceof Element)) return node.nodeName;
  const named = node.matches("tr, li, article, section");
  const name = named ? (node.querySelector("time, h2, h3, a") ?? node.firstElementChild)?.textContent : "";
  return [node.nodeName, node.id, node.classList[0], name].join(" ");
}

/** The attributes that the visitor or this script sets, and that a newer page must leave alone. */
const ownAttributes = ["open", "tabindex"];

/**
 * Makes a node equal to its version in a newer page. Nodes that are the same in both stay in place,
 * and with them the selection, the focus and the scroll positions, so no update has to wait for the
 * visitor. If a table gets a new first row, for example, only that row is inserted.
 * @param {Node} shown
 * @param {Node} fresh
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (!(shown instanceof Element && fresh instanceof Element)) {
    shown.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of new Set([...shown.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (ownAttributes.includes(name) || value === shown.getAttribute(name)) continue;
    if (value === null) shown.removeAttribute(name);
    else shown.setAttribute(name, value);
  }
  const left = Array.from(shown.childNodes, (node) => ({ node, identity: identity(node) }));
  for (const child of fresh.childNodes) {
    const wanted = identity(child);
    // Text has no identity: a match further on would drop the elements before it.
    const candidates = child instanceof Element ? left : left.slice(0, 1);
    const passed = left.splice(0, 1 + candidates.findIndex((old) => old.identity === wanted));
    const match = passed.pop();
    passed.forEach((old) => old.node.remove());
    if (match) update(match.node, child);
    else shown.insertBefore(child.cloneNode(true), left[0]?.node ?? null);
  }
  left.forEach((old) => old.node.remove());
}

/**
 * Updates an element from a newer page, and reports whether that page has it.
 * @param {string} id
 * @param {Document} page
 */
function updateFrom(id, page) {
  const shown = document.getElementById(id);
  const fresh = page.getElementById(id);
  if (shown && fresh) update(shown, fresh);
  return fresh !== null;
}

/**
 * Takes over what the frame of a newer page says about the cluster.
 * @param {Document} page
 */
function updateFrame(page) {
  updateFrom("affected", page);
  // Without any links, the earlier ones are still the best guess.
  if (page.getElementById("consoles")?.hasChildNodes()) updateFrom("consoles", page);
}

/** Lets the keyboard reach the boxes that scroll, and no others. */
function reachScrollers() {
  for (const box of all("main :is(.table, pre, .code)")) {
    if (box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight) box.tabIndex = 0;
    else box.removeAttribute("tabindex");
  }
}

const noResponse = "The node does not respond.";

/** Why the live list has ended; "" if it has not. */
let streamEnded = "";

/**
 * Returns the page as it is now. If there is none, it says why, or shows the page that does.
 * @param {boolean} frameOnly asks only for what the frame says about the cluster. The page is then
 *   never replaced, because it may have a form with input, or the result of an action.
 * @returns {Promise<Document | undefined>}
 */
async function load(frameOnly) {
  const late = setTimeout(showStale, 10_000, noResponse); // a frozen node refuses no connection
  try {
    const headers = new Headers(frameOnly ? { "Chronik-Frame": "only" } : {});
    const response = await fetch(location.href, { headers, signal: AbortSignal.timeout(30_000) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    updateFrame(page);
    const reason = page.querySelector("#main [role=alert]")?.textContent; // a proxy's error has none
    const other = response.ok && page.querySelector(".who")?.textContent !== document.querySelector(".who")?.textContent;
    // The session or a permission has ended, or the page's subject is gone.
    const ended = response.redirected || other || (reason && [403, 404].includes(response.status));
    if (ended && frameOnly) {
      showStale(reason ?? "Your session has changed or ended; reload to continue.");
    } else if (ended) {
      location.reload();
    } else if (response.ok) {
      showStale(streamEnded);
      return page;
    } else {
      showStale(reason ?? noResponse);
    }
  } catch {
    showStale(noResponse);
  } finally {
    clearTimeout(late);
  }
  return undefined;
}

/** Returns the elements that a newer page updates. A paused list must not be loaded again. */
function refreshing() {
  return document.getElementById("paused")?.textContent ? [] : all("[data-refresh]");
}

/** Updates the frame, and the elements with data-refresh. */
async function refresh() {
  const elements = refreshing();
  const page = await load(elements.length === 0);
  if (!page || elements.length === 0) return;
  confirmed = new Date();
  const focused = document.activeElement?.getAttribute("href");
  updateFrom("title", page);
  for (const element of elements) {
    if (!updateFrom(element.id, page)) location.reload(); // another kind of page, as after the loss of a permission
  }
  if (focused && document.activeElement?.getAttribute("href") !== focused) { // its row has moved
    all("main a").find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
  }
  reachScrollers();
}

/** How often a page without data-refresh asks for its frame, in seconds. */
const frameSeconds = 5;

/** Refreshes the page at its interval while it is visible, and at once when it becomes visible. */
async function keepCurrent() {
  for (;;) {
    const seconds = Number(refreshing()[0]?.dataset.refresh ?? frameSeconds);
    await new Promise((wake) => {
      setTimeout(wake, 1000 * seconds);
      document.onvisibilitychange = wake;
    });
    if (!document.hidden) await refresh();
  }
}

/**
 * Prepends the HTML of each event of data-stream to an element, and keeps data-keep children. A
 * child with data-about describes a passing state, and is replaced by the next one about the same.
 * @param {HTMLElement} element
 */
function stream(element) {
  const url = new URL(element.dataset.stream ?? "", location.href);
  if (element.dataset.lastEvent) url.searchParams.set("last_event_id", element.dataset.lastEvent);
  const source = new EventSource(url);
  source.onopen = () => {
    all("[data-about]").forEach((row) => row.remove()); // the new stream repeats what is still so
    confirmed = new Date();
    streamEnded = "";
    showStale("");
  };
  source.onerror = async () => {
    if (source.readyState === EventSource.CLOSED) streamEnded = "The live view has ended; reload to continue.";
    await load(false); // the event has no cause; the page has one, if the node responds
  };
  source.onmessage = (event) => {
    // Only a template element may contain any other, such as a row without its table.
    const parsed = new DOMParser().parseFromString(`<template>${event.data}</template>`, "text/html");
    element.prepend(parsed.querySelector("template")?.content ?? "");
    const described = new Set();
    for (const row of all("[data-about]")) {
      if (described.has(row.dataset.about)) row.remove();
      described.add(row.dataset.about);
    }
    element.dataset.lastEvent = event.lastEventId;
    confirmed = new Date();
    while (element.childElementCount > Number(element.dataset.keep ?? 200)) element.lastElementChild?.remove();
  };
  return source;
}

/** @type {EventSource | undefined} The stream of the page's live list, unless that is paused. */
let live;

/** @param {HTMLElement} button */
function pause(button) {
  const element = document.getElementById(button.dataset.pause ?? "");
  const label = document.getElementById("paused");
  if (!element || !label) return;
  live?.close();
  live = live ? undefined : stream(element);
  button.textContent = live ? "Pause" : "Resume";
  label.textContent = live ? "" : `Paused since ${clock(new Date())}`;
}

function start() {
  live = all("[data-stream]").map(stream)[0];
  if (document.querySelector(".who")) void keepCurrent(); // the login page has no frame
}

/**
 * @param {string} selector
 * @returns {HTMLElement[]}
 */
function all(selector) {
  return Array.from(document.querySelectorAll(selector)).filter((element) => element instanceof HTMLElement);
}

/**
 * Moves the focus to the first link of another row.
 * @param {number} step
 */
function moveFocus(step) {
  const rows = all("main tbody tr:has(a)");
  const current = rows.findIndex((row) => row.contains(document.activeElement));
  rows[current < 0 ? 0 : current + step]?.querySelector("a")?.focus();
}

let previousKey = "";

/** @param {KeyboardEvent} event */
function shortcut(event) {
  const typing = event.target instanceof Element && event.target.matches("input, textarea, select");
  if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
  const going = previousKey === "g";
  previousKey = going ? "" : event.key;
  if (going) {
    all("[data-key]").find((link) => link.dataset.key === event.key)?.click();
  } else if (event.key === "/") {
    event.preventDefault();
    all("main input[type=search]")[0]?.focus();
  } else if (event.key === "j" || event.key === "k") {
    moveFocus(event.key === "j" ? 1 : -1);
  } else if (event.key === "?") {
    document.getElementById("keys")?.togglePopover();
  }
}

/** @param {MouseEvent} event */
function click(event) {
  const button = event.target instanceof Element ? event.target.closest("button") : null;
  if (button?.hasAttribute("data-theme-switch")) switchTheme();
  if (button?.hasAttribute("data-copy")) void copy(button);
  if (button?.hasAttribute("data-pause")) pause(button);
}

let submitted = -Infinity;

/**
 * Drops the second submission of a double click, whose refusal would replace the first one's result.
 * @param {SubmitEvent} event
 */
function submit(event) {
  if (!(event.target instanceof HTMLFormElement) || event.target.method !== "post") return;
  if (event.timeStamp - submitted < 1000) event.preventDefault();
  submitted = event.timeStamp;
}

// The script runs before the body is parsed, so that the page never appears in the wrong theme.
root.classList.add("js");
const chosenTheme = storage()?.getItem("chronik-theme");
if (chosenTheme) root.dataset.theme = chosenTheme;

document.addEventListener("keydown", shortcut);
document.addEventListener("click", click);
document.addEventListener("submit", submit);
document.addEventListener("DOMContentLoaded", start);
document.addEventListener("DOMContentLoaded", reachScrollers);
document.addEventListener("toggle", reachScrollers, true);
addEventListener("resize", reachScrollers);
