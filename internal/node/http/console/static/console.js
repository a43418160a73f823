// The console's only script: the theme, copy buttons, keyboard shortcuts and live views. All HTML
// comes from the server's templates; the script builds none from data.
"use strict";

const root = document.documentElement;

/** @type {Map<string, () => void>} The function that stops each running live element, by its ID. */
const running = new Map();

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

/** When the page was last known to be current. */
let confirmed = new Date();

/** @param {string} why the page is out of date; "" if it is not */
function showStale(why) {
  const notice = document.getElementById("stale");
  const reason = document.getElementById("stale-why");
  if (!notice || !reason) return;
  if (!why) confirmed = new Date();
  const time = confirmed.toISOString().slice(11, 19);
  const text = why && `${why} This page shows the last known state, from ${time} UTC.`;
  if (reason.textContent !== text) reason.textContent = text; // a screen reader repeats each change
  notice.hidden = !why;
  root.classList.toggle("stale", Boolean(why));
  // Until they are needed, no link of a page leaves its console.
  if (why) all("#consoles a").forEach((link) => link.setAttribute("href", link.dataset.url ?? ""));
}

/**
 * Takes over what the frame of a newer page says about the cluster.
 * @param {Document} page
 */
function updateFrame(page) {
  const affected = page.getElementById("affected");
  const consoles = page.getElementById("consoles");
  // Without any links, the earlier ones are still the best guess.
  for (const fresh of consoles?.hasChildNodes() ? [affected, consoles] : [affected]) {
    const shown = fresh && document.getElementById(fresh.id);
    if (!fresh || !shown || shown.isEqualNode(fresh)) continue;
    shown.hidden = fresh.hidden;
    shown.replaceChildren(...fresh.cloneNode(true).childNodes);
  }
}

/** Lets the keyboard reach the boxes that scroll, and no others. */
function reachScrollers() {
  for (const box of all("main :is(.table, pre, .code)")) {
    if (box.scrollWidth > box.clientWidth || box.scrollHeight > box.clientHeight) box.tabIndex = 0;
    else box.removeAttribute("tabindex");
  }
}

/**
 * Reports whether replacing the contents of an element would disturb the visitor.
 * @param {HTMLElement} element
 */
function inUse(element) {
  const selection = getSelection();
  const selected = selection !== null && !selection.isCollapsed && selection.containsNode(element, true);
  return selected || element.querySelector(":focus-visible, details[open]") !== null;
}

/** @type {Promise<Document | undefined> | undefined} Elements that refresh together share a request. */
let reloading;

const noResponse = "The node does not respond.";

/**
 * Returns the page as it is now. If there is none, it says why, or shows the page that does.
 * @returns {Promise<Document | undefined>}
 */
async function reload() {
  const late = setTimeout(showStale, 10_000, noResponse); // a frozen node refuses no connection
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(30_000) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    updateFrame(page);
    const reason = page.querySelector("#main [role=alert]")?.textContent; // a proxy's error has none
    const other = response.ok && page.querySelector(".who")?.textContent !== document.querySelector(".who")?.textContent;
    if (response.redirected || other || (reason && [403, 404].includes(response.status))) {
      location.reload(); // the session or a permission has ended, or the page's subject is gone
    } else if (response.ok) {
      showStale("");
      return page;
    } else {
      showStale(reason ?? noResponse);
    }
  } catch {
    showStale(noResponse);
  } finally {
    clearTimeout(late);
    reloading = undefined;
  }
  return undefined;
}

/**
 * Replaces the contents of an element every data-refresh seconds, until the page comes without
 * that attribute.
 * @param {HTMLElement} element
 * @returns {() => void} stops it
 */
function refresh(element) {
  let shown = element.cloneNode(true); // as the server has sent it
  const timer = setInterval(async () => {
    if (document.hidden) return;
    const page = await (reloading ??= reload());
    const fresh = page?.getElementById(element.id);
    if (page && !fresh) location.reload(); // another kind of page, as after the loss of a permission
    if (!fresh || inUse(element)) return;
    if (!fresh.dataset.refresh) clearInterval(timer);
    if (fresh.isEqualNode(shown)) return;
    shown = fresh;
    const scrolled = Array.from(element.querySelectorAll(".table"), (table) => table.scrollLeft);
    element.className = fresh.className;
    element.replaceChildren(...fresh.cloneNode(true).childNodes);
    element.querySelectorAll(".table").forEach((table, i) => (table.scrollLeft = scrolled[i] ?? 0));
    reachScrollers();
  }, 1000 * Number(element.dataset.refresh));
  return () => clearInterval(timer);
}

/**
 * Prepends the HTML of each event of data-stream to an element, and keeps data-keep children.
 * @param {HTMLElement} element
 * @returns {() => void} stops it
 */
function stream(element) {
  const url = new URL(element.dataset.stream ?? "", location.href);
  if (element.dataset.lastEvent) url.searchParams.set("last_event_id", element.dataset.lastEvent);
  const source = new EventSource(url);
  source.onopen = () => showStale("");
  source.onerror = async () => {
    // The event has no cause. The page has one, if the node responds.
    const page = await (reloading ??= reload());
    if (page && source.readyState === EventSource.CLOSED) showStale("The live view has ended; reload to continue.");
  };
  source.onmessage = (event) => {
    // Only a template element may contain any other, such as a row without its table.
    const parsed = new DOMParser().parseFromString(`<template>${event.data}</template>`, "text/html");
    element.prepend(parsed.querySelector("template")?.content ?? "");
    element.dataset.lastEvent = event.lastEventId;
    confirmed = new Date();
    while (element.childElementCount > Number(element.dataset.keep ?? 200)) element.lastElementChild?.remove();
  };
  return () => source.close();
}

/** @param {HTMLElement} element */
function start(element) {
  running.set(element.id, element.dataset.stream ? stream(element) : refresh(element));
}

/** @param {HTMLElement} button */
function pause(button) {
  const element = document.getElementById(button.dataset.pause ?? "");
  if (!element) return;
  const stop = running.get(element.id);
  if (stop) {
    stop();
    running.delete(element.id);
  } else {
    start(element);
  }
  button.textContent = stop ? "Resume" : "Pause";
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
document.addEventListener("DOMContentLoaded", () => all("[data-refresh], [data-stream]").forEach(start));
document.addEventListener("DOMContentLoaded", reachScrollers);
document.addEventListener("toggle", reachScrollers, true);
addEventListener("resize", reachScrollers);
