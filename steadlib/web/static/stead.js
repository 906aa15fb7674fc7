// Progressive enhancements. Every page works without JavaScript.
"use strict";

document.documentElement.classList.toggle("has-clipboard", Boolean(navigator.clipboard));

document.addEventListener("click", async (event) => {
  const button = event.target.closest("button.copy");
  if (!button) return;
  await navigator.clipboard.writeText(button.dataset.copy);
  button.textContent = "Copied";
  setTimeout(() => { button.textContent = "Copy"; }, 1500);
});

document.addEventListener("keydown", (event) => {
  const open = event.target.closest("details.confirm[open]");
  if (event.key === "Escape" && open) {
    open.open = false;
    open.querySelector("summary").focus();
  }
  const typing = event.target.closest("input, textarea, select");
  const search = document.querySelector("input[type=search]");
  if (event.key !== "/" || typing || !search || event.ctrlKey || event.metaKey || event.altKey) return;
  event.preventDefault();
  search.focus();
});

window.addEventListener("load", () => { // handle input typed before the scripts loaded
  htmx.process(document.body); // htmx may not have done this yet
  for (const input of document.querySelectorAll("input[type=search]")) {
    if (input.value !== input.defaultValue) htmx.trigger(input, "typed");
  }
});
