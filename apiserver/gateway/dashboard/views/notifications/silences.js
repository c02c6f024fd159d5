// The list of silences, and the dialog that adds one.

import { ApiError, request } from "../../client/http.js";
import { ADMINS_ONLY, editNotifications, loadNotifications } from "../../client/notifications.js";
import { newId } from "../../client/objects.js";
import { count } from "../../model/format.js";
import { covers, describeScope, scopesFor } from "../../model/problems.js";
import { localSecond } from "../../model/range.js";
import { namespace } from "../../shell/router.js";
import { confirm } from "../../ui/dialog.js";
import { h } from "../../ui/dom.js";
import { moment, panel, records } from "../../ui/panel.js";
import { button, field, requiring, select } from "../../ui/parts.js";

/** @typedef {import("../../model/problems.js").Problem} Problem */
/** @typedef {import("../../model/problems.js").Silence} Silence */

/** @type {[seconds: string, text: string][]} */
const DURATIONS = [
  ["1800", "30 minutes"],
  ["7200", "2 hours"],
  ["28800", "8 hours"],
  ["86400", "1 day"],
  ["604800", "7 days"],
];
const COMMENT_LIMIT = 200;

/** @param {Problem} [problem] Without one, the silence is for the selected namespace or the cluster. */
export function askToSilence(problem) {
  const place = problem ? (problem.object.namespace ?? "") : namespace();
  const scopes = scopesFor(place, problem);
  const effect = h("p", { role: "status" });
  /** @type {Promise<{ items: Problem[] }>} */
  const open = request("/kubus/v1/problems");
  const preview = async () => {
    effect.textContent = await open.then(
      ({ items }) =>
        `This covers ${count(items.filter((item) => covers(scopes[scope.selectedIndex], item)).length, "open problem")}.`,
      (error) => `The open problems are unknown: ${ApiError.from(error).message}`,
    );
  };
  const scope = select(
    "Scope",
    scopes.map((choice, index) => [String(index), describeScope(choice)]),
    "0",
    preview,
  );
  const duration = select("Duration", DURATIONS, "7200");
  const comment = h("input", { maxlength: COMMENT_LIMIT });
  const id = newId();
  const run = async () => {
    const silence = { id, ...scopes[scope.selectedIndex], comment: comment.value, seconds: Number(duration.value) };
    const { silences } = await editNotifications({ silence });
    return `Silenced until ${localSecond(Date.parse(silences[id].until))}`;
  };
  const note = h("p", { class: "muted" }, "Problems are still recorded, and are sent if they outlast the silence.");
  const content = [field("Scope", scope), field("Duration", duration), field("Comment", comment), effect, note];
  confirm({ title: "Silence notifications", action: "Silence", content, run });
  preview();
}

/**
 * @param {AbortSignal} signal
 * @param {Promise<boolean>} mayEdit
 */
export function silencesPanel(signal, mayEdit) {
  const table = records(["Scope", "Until", "Comment", ""]);
  const row = (/** @type {[string, Silence]} */ [id, silence]) => [
    describeScope(silence),
    moment(silence.until),
    silence.comment,
    requiring(
      button("End", () => askToEnd(id, silence)),
      mayEdit,
    ),
  ];
  return panel({
    title: "Silences",
    aside: requiring(
      button("Add silence", () => askToSilence()),
      mayEdit,
    ),
    signal,
    whenForbidden: ADMINS_ONLY,
    load: async (signal) => Object.entries((await loadNotifications(signal)).silences),
    render: (silences) => [table(silences, row, "Nothing is silenced.")],
  });
}

/** @type {(id: string, silence: Silence) => void} */
function askToEnd(id, silence) {
  const run = async () => {
    await editNotifications({ unsilence: { id } });
    return "Silence ended";
  };
  const content = [h("p", {}, `${describeScope(silence)} is sent again, unless another silence covers it.`)];
  confirm({ title: "End this silence?", action: "End silence", content, run });
}
