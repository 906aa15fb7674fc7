// Keep #page and its log current, and say so when that fails.
//
// The page polls with one short request at a time. It keeps no connection open, because a browser
// allows only six for all tabs, and so the server also checks the session on every request. htmx
// morphs the response into the page, which keeps the focus, the selection and the user's input.
"use strict";

const PAUSE_MS = 2000; // The time between a response and the next request.
const OUTDATED_MS = 10000; // Data of this age is outdated, even if no request has failed yet.
const TIMEOUT_MS = 20000; // A page that waits for several hosts that hang takes about half of this.
const OUTCOME_MS = 10000; // How long the page reports that a command has succeeded.
const LOG_CHARACTERS_MAX = 200000; // A longer log makes the browser slow.

const title = document.title;
let refreshedAt = Date.now();
let failure = ""; // Why the last refresh failed, if it did.
let outcomeShownAt = null;
let logPosition = { element: null, source: "", after: null };

function setText(id, text) {
  const element = document.getElementById(id);
  if (element.textContent !== text) element.textContent = text;
}

function formatAge(seconds) {
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} minutes`;
  return `${Math.floor(seconds / 3600)} hours`;
}

function showAge() {
  const age = Date.now() - refreshedAt;
  const isOutdated = failure !== "" || age > OUTDATED_MS;
  document.body.classList.toggle("outdated", isOutdated);
  document.getElementById("outdated").hidden = !isOutdated;
  // A background tab does not refresh, so its age alone is no reason to draw attention to it.
  document.title = (document.hidden ? failure : isOutdated) ? `Outdated: ${title}` : title;
  setText("outdated-age", formatAge(Math.floor(age / 1000)));
  setText("outdated-reason", failure || "Waiting for the host that serves this page.");
}

// Return the body of a response, or throw an error whose message is meant for the user.
async function request(address) {
  let response, text;
  try {
    response = await fetch(address, {
      cache: "no-store", // Otherwise Chromium lets the tabs request the same URL only in turn.
      headers: { "HX-Request": "true" },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    text = await response.text();
  } catch {
    throw new Error("The host that serves this page is not responding.");
  }
  if (response.headers.has("HX-Refresh")) {
    location.reload();
    throw new Error("Your session has ended.");
  }
  if (!response.ok) {
    const errorPage = new DOMParser().parseFromString(text, "text/html");
    const cause = errorPage.getElementById("error")?.textContent.trim().replace(/\s+/g, " ");
    throw new Error(`The refresh failed: ${cause ?? `status ${response.status}`}.`);
  }
  return text;
}

async function refreshPage() {
  const address = location.pathname + location.search;
  const text = await request(address);
  if (address !== location.pathname + location.search) return; // The user has changed a filter.
  // A proxy can respond with a page of its own, such as its sign-in form.
  if (!text.includes('<div id="page"')) throw new Error("The response is not this page.");
  const target = document.getElementById("page");
  const swap = "innerMorph ignoreTitle:true strip:true";
  await htmx.swap({ text, target, sourceElement: target, select: "#page", swap });
  refreshedAt = Date.now();
  failure = "";
}

// Remove a command's success from the URL after a while, because later events can contradict it.
function expireOutcome() {
  const outcome = document.querySelector("[data-expiring-params]");
  if (!outcome) return;
  outcomeShownAt ??= Date.now();
  if (Date.now() - outcomeShownAt < OUTCOME_MS) return;
  const url = new URL(location);
  for (const name of outcome.dataset.expiringParams.split(" ")) url.searchParams.delete(name);
  history.replaceState(history.state, "", url);
}

function appendToLog(log, update, isFirst) {
  const isAtEnd = isFirst || log.scrollTop + log.clientHeight >= log.scrollHeight - 8;
  if (isFirst) log.replaceChildren(document.createElement("span"));
  const unfinished = log.lastChild; // It holds a line that the service is still writing.
  if (update.text) unfinished.before(update.text);
  if (unfinished.textContent !== update.unfinished) unfinished.textContent = update.unfinished;
  let excess = log.textContent.length - LOG_CHARACTERS_MAX;
  while (log.childNodes.length > 2 && excess >= log.firstChild.length) {
    excess -= log.firstChild.length;
    log.firstChild.remove();
  }
  if (isAtEnd) log.scrollTop = log.scrollHeight;
}

async function refreshLog() {
  const log = document.querySelector("[data-log]");
  if (!log) return;
  if (logPosition.element !== log || logPosition.source !== log.dataset.log) {
    logPosition = { element: log, source: log.dataset.log, after: null };
  }
  const query = new URLSearchParams({ after: logPosition.after ?? "" });
  let error;
  try {
    const update = JSON.parse(await request(`${logPosition.source}?${query}`));
    error = update.error;
    if (!error && (update.text || update.unfinished || logPosition.after !== null)) {
      appendToLog(log, update, logPosition.after === null);
      logPosition.after = update.position;
    }
  } catch (caught) {
    error = caught.message;
  }
  document.getElementById("log-outdated").hidden = !error;
  setText("log-outdated", error ? `This log is not being updated. ${error}` : "");
}

function pause() {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", wake);
      resolve();
    };
    const timer = setTimeout(wake, PAUSE_MS);
    document.addEventListener("visibilitychange", wake);
  });
}

async function keepCurrent() {
  while (true) {
    if (!document.hidden) await refreshLog();
    await pause();
    if (document.hidden) continue;
    expireOutcome();
    try {
      await refreshPage();
    } catch (error) {
      failure = error.message;
    }
    showAge();
  }
}

setInterval(showAge, 1000);
document.addEventListener("visibilitychange", showAge);
window.addEventListener("pageshow", showAge);
keepCurrent();
