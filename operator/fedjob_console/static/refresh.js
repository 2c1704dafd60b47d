// Keeps the parts of a page that have `data-live` current. Pages also work without it.
// A job's text is never replaced under its reader: if `data-version` differs, the page only says so.
// If `data-offer` differs, its forms are for another decision, so the page updates only its state.
(() => {
  const PERIOD_MILLISECONDS = 4000;
  const main = document.querySelector("main");
  const notice = document.getElementById("notice");
  const pause = document.getElementById("pause");
  if (!document.querySelector("[data-live]")) return;
  pause.closest("label").hidden = false;

  const received = new Map([...document.querySelectorAll("[data-live]")].map(part => [part.id, part.innerHTML]));

  function tell(text) {
    if (notice.textContent !== text) notice.textContent = text;
  }

  // Text that a person is typing or has selected stays.
  function isInUse(part) {
    const selection = getSelection();
    const hasInput = [...part.querySelectorAll("textarea")].some(box => box.value || box === document.activeElement);
    return hasInput || (!selection.isCollapsed && part.contains(selection.anchorNode));
  }

  // Returns the element of a new part that stands for one of the old part.
  function findTwin(element, fresh) {
    if (element.id) return [...fresh.querySelectorAll("[id]")].find(other => other.id === element.id);
    const href = element.getAttribute("href");
    return href && [...fresh.querySelectorAll("a")].find(other => other.getAttribute("href") === href);
  }

  function replace(part, fresh) {
    const html = fresh.innerHTML;
    if (html === received.get(part.id) || isInUse(part)) return;
    received.set(part.id, html);
    for (const summary of part.querySelectorAll("details[open] > summary")) {
      findTwin(summary, fresh)?.parentElement.setAttribute("open", "");
    }
    const focused = part.contains(document.activeElement) && findTwin(document.activeElement, fresh);
    part.replaceChildren(...fresh.childNodes);
    if (focused) focused.focus({ preventScroll: true });
  }

  // Returns whether to ask again.
  async function refresh() {
    const options = { headers: { "X-Fedjob-Refresh": "1" }, signal: AbortSignal.timeout(30000) };
    const response = await fetch(location.pathname + location.search, options);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (!response.ok) {
      tell(`This page is no longer current. ${page.querySelector("h1")?.textContent ?? "The console has failed"}. Reload it.`);
      return response.status !== 401;
    }
    if (page.querySelector("main").dataset.version !== main.dataset.version) {
      tell("This job has changed since you opened it. Reload the page, and read it again before you decide.");
      return false;
    }
    const isOvertaken = page.querySelector("main").dataset.offer !== main.dataset.offer;
    const standing = page.querySelector("#standing .why p")?.textContent;
    tell(isOvertaken ? `${standing} The decisions on offer have changed, so reload the page before you decide.` : "");
    for (const part of document.querySelectorAll(isOvertaken ? "#standing, #sent" : "[data-live]")) {
      const fresh = page.getElementById(part.id);
      if (fresh) replace(part, fresh);
    }
    return true;
  }

  async function tick() {
    try {
      if (!document.hidden && !pause.checked && !(await refresh())) return;
    } catch {
      tell("This page is no longer current: the console does not answer. It keeps trying.");
    }
    setTimeout(tick, PERIOD_MILLISECONDS);
  }
  setTimeout(tick, PERIOD_MILLISECONDS);
})();
