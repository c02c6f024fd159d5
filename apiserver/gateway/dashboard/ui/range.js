// The choice of a time range, which is kept in the address.

import { fixedRange, localSecond, RANGES, rangeOf } from "../model/range.js";
import { route, setParameters, withParameters } from "../shell/router.js";
import { fill, h } from "./dom.js";
import { select } from "./parts.js";

export const currentRange = () => rangeOf(route().parameters);

/** @param {() => void} onChange */
export function rangePicker(onChange) {
  const element = h("span", { class: "range" });
  const change = (/** @type {Record<string, string>} */ parameters) => {
    setParameters(parameters);
    draw();
    onChange();
  };
  const draw = () => {
    const range = currentRange();
    const inputs = Object.entries({ From: range.since, To: range.until }).map(([label, time]) =>
      h("input", { type: "datetime-local", step: 1, "aria-label": label, value: localSecond(time), onchange: edit }),
    );
    function edit() {
      const [since, until] = inputs.map(({ value }) => new Date(value).getTime());
      inputs[1].setCustomValidity(since < until ? "" : "The range must end after it begins");
      if (!(since < until)) return;
      setParameters(fixedRange({ since, until }));
      onChange();
    }
    const choices = RANGES.map(([id, title]) => /** @type {[string, string]} */ ([id, title]));
    const choose = (/** @type {string} */ id) => {
      change(id ? { range: id, from: "", to: "" } : fixedRange(currentRange()));
      element.querySelector("select")?.focus();
    };
    fill(
      element,
      select("Time range", [...choices, ["", "Custom range"]], range.id, choose),
      ...(range.id ? [] : inputs),
    );
  };
  draw();
  return element;
}

/**
 * Navigates to a fixed range, so that the browser's Back button zooms out again.
 * @param {import("../model/range.js").Span} span
 */
export const zoomTo = (span) => location.assign(withParameters(fixedRange(span)));
