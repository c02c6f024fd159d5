// Every kind that the cluster can list, by API group.

import { discover, listedKinds } from "../client/discovery.js";
import { href } from "../shell/router.js";
import { fill, h } from "../ui/dom.js";
import { card, heading, searchBox } from "../ui/parts.js";
import { state } from "../ui/states.js";

export function kindsView() {
  const groups = h("div", { class: "groups" });
  let query = "";
  const draw = () => {
    const matching = listedKinds().filter(({ id, shortNames }) => [id, ...shortNames].join(" ").includes(query));
    const item = (/** @type {Kind} */ kind) =>
      h("a", { href: href([kind.id]) }, kind.title, h("small", {}, kind.shortNames.join(", ")));
    const cards = [...Map.groupBy(matching, (kind) => kind.group || "Core")].map(([group, members]) =>
      card(group, null, ...members.map(item)),
    );
    fill(groups, ...cards, matching.length === 0 && state("search", "No kinds match"));
  };
  const search = searchBox("Filter kinds", "", (text) => {
    query = text.toLowerCase().replaceAll(" ", "");
    draw();
  });
  draw();
  discover().then(draw, () => {});
  return h("div", { class: "page" }, heading("All kinds", "Built-in and custom, by API group", search), groups);
}
