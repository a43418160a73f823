// Improves lists of records: rows open without loading the list again, times can be local, and a
// calendar fills From and Before. The script never parses a record, so numbers keep their digits.
// It uses the functions of console.js.
/* global all, storage */
"use strict";

let localTimes = storage()?.getItem("chronik-zone") === "local";

/**
 * Returns an instant in local time, with its offset: 2026-12-24 09:00:00.000 +01:00.
 * @param {Date} date
 */
function localText(date) {
  const minutes = -date.getTimezoneOffset();
  const wall = new Date(date.getTime() + minutes * 60_000).toISOString().slice(0, -1).replace("T", " ");
  const offset = new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16);
  return `${wall} ${minutes < 0 ? "-" : "+"}${offset}`;
}

/** Shows the times of records in the chosen zone. */
function showTimes() {
  for (const time of all("time[data-utc]")) {
    const utc = (time.dataset.utc ||= time.textContent ?? "");
    const date = new Date(utc.slice(0, 23).replace(" ", "T") + "Z");
    const text = localTimes && !Number.isNaN(date.getTime()) ? localText(date) : utc;
    if (time.textContent !== text) time.textContent = text;
  }
  for (const name of all("[data-zone-name]")) name.textContent = localTimes ? "local" : "UTC";
  for (const button of all("[data-zone]")) button.ariaPressed = String((button.dataset.zone === "local") === localTimes);
}

/**
 * Adds the browser's zone to a date or time that has none, if times are shown in that zone. The
 * field then says what was meant, and a link to the page means the same everywhere.
 * @param {string} text
 */
function withZone(text) {
  const parts = /^@?(\d{4}-\d\d-\d\d)(?:[T ]+(\d\d?)(:\d\d)(:\d\d(?:[.,]\d+)?)?)?$/.exec(text.trim());
  if (!localTimes || !parts) return text;
  const [, day, hour = "0", minute = ":00", second = ""] = parts;
  const wall = `${day}T${hour.padStart(2, "0")}${minute}`;
  const date = new Date(wall);
  return Number.isNaN(date.getTime()) ? text : wall + second + localText(date).slice(-6);
}

/**
 * Writes the time from a calendar into the field beside it, with the chosen zone.
 * @param {HTMLInputElement} calendar
 */
function takePicked(calendar) {
  const field = calendar.parentElement?.querySelector("input");
  if (field) field.value = calendar.value && (localTimes ? withZone(calendar.value) : calendar.value + "Z");
}

/**
 * Opens or closes the row of a button. If the record cannot be loaded, the button submits its form,
 * as it does without scripts, and the next page says why.
 * @param {HTMLButtonElement} button
 */
async function toggleRow(button) {
  const row = button.closest("tr");
  if (!row || !button.form || button.ariaBusy) return;
  if (row.nextElementSibling?.matches(".opened")) {
    row.nextElementSibling.remove();
    button.ariaExpanded = "false";
    return;
  }
  // New rows of a live list would push the record away.
  all("[data-pause]").find((pauser) => pauser.textContent === "Pause")?.click();
  const query = new URLSearchParams(location.search);
  query.set("open", button.dataset.place ?? button.value);
  button.ariaBusy = "true";
  const html = await fetch("record-row?" + query, { signal: AbortSignal.timeout(30_000) })
    .then((response) => response.text())
    .catch(() => "");
  button.ariaBusy = null;
  const opened = new DOMParser().parseFromString(html, "text/html").querySelector("tr.opened");
  if (opened) {
    row.after(opened);
    button.ariaExpanded = "true";
  } else {
    button.form.requestSubmit(button);
  }
}

document.addEventListener("click", (event) => {
  if (!(event.target instanceof Element)) return;
  const control = event.target.closest("a, button");
  const onRow = !control && getSelection()?.isCollapsed;
  const opener = onRow ? event.target.closest("tr")?.querySelector(".opener") : control;
  if (opener instanceof HTMLButtonElement && opener.matches(".opener")) {
    event.preventDefault();
    void toggleRow(opener);
  } else if (control instanceof HTMLElement && control.dataset.zone) {
    localTimes = control.dataset.zone === "local";
    storage()?.setItem("chronik-zone", control.dataset.zone);
    showTimes();
  } else if (control?.matches(".when button") && control.nextElementSibling instanceof HTMLInputElement) {
    control.nextElementSibling.showPicker();
  }
});

document.addEventListener("submit", () => {
  for (const field of all("[data-time]")) {
    if (field instanceof HTMLInputElement) field.value = withZone(field.value);
  }
});

document.addEventListener("change", (event) => {
  if (event.target instanceof HTMLInputElement && event.target.matches(".when [type=datetime-local]")) takePicked(event.target);
});

document.addEventListener("DOMContentLoaded", () => {
  showTimes();
  for (const rows of all(".records tbody")) new MutationObserver(showTimes).observe(rows, { childList: true });
});
