// Writes YAML. Reading it is left to the gateway.

const FIRST = ["apiVersion", "kind", "metadata", "name", "namespace"];
/** Text that no YAML version reads as anything but that text. */
const PLAIN = /^(?:[A-Za-z_/][\w./@=+-]*(?:[ :,]+[\w./@=+()-]+)*|\d+(?:m|[kMGT]|[KMGT]i|%))$/;
const KEYWORD = /^(?:y|n|yes|no|on|off|true|false|null|nan|inf|infinity|_.*)$|: /i;
/** Characters that a block scalar cannot hold, or that an editor would not preserve. */
const UNPRINTABLE = /(?![\n\t ])[\p{C}\p{Z}]/gu;

/** @param {string} text */
function quote(text) {
  if (PLAIN.test(text) && !KEYWORD.test(text)) return text;
  const escaped = (/** @type {string} */ sign) => {
    const code = (sign.codePointAt(0) ?? 0).toString(16);
    return code.length > 4 ? `\\U${code.padStart(8, "0")}` : `\\u${code.padStart(4, "0")}`;
  };
  return JSON.stringify(text).replace(UNPRINTABLE, escaped);
}

/** @param {Json} value */
const isCollection = (value) =>
  typeof value === "object" && value !== null && !(/** @type {Json} */ (JSON).isRawJSON?.(value));

/** @param {Json} value */
const entries = (value) => Object.entries(value).filter(([, inner]) => inner !== undefined);

/**
 * The lines of a value. Those of a scalar start on the line of its key.
 * @param {Json} value
 * @returns {{ lines: string[], isBlock: boolean }}
 */
function write(value) {
  if (typeof value === "string") {
    const isLiteral = /^\S.*\n/.test(value) && !/[ \t]$|\n\t|\n\n$(?!\n)/m.test(value) && value.search(UNPRINTABLE) < 0;
    if (!isLiteral || value.endsWith("\n\n")) return { lines: [quote(value)], isBlock: false };
    return {
      lines: [value.endsWith("\n") ? "|" : "|-", ...value.replace(/\n$/, "").split("\n")],
      isBlock: false,
    };
  }
  if (!isCollection(value) || entries(value).length === 0) return { lines: [JSON.stringify(value)], isBlock: false };
  const indent = (/** @type {string} */ line) => line && `  ${line}`;
  if (Array.isArray(value)) {
    const items = value.map((item) => write(item).lines);
    return {
      lines: items.flatMap(([first, ...rest]) => [`- ${first}`, ...rest.map(indent)]),
      isBlock: true,
    };
  }
  const rank = (/** @type {string} */ key) => (FIRST.includes(key) ? FIRST.indexOf(key) : FIRST.length);
  const sorted = entries(value).sort(([one], [other]) => rank(one) - rank(other) || (one < other ? -1 : 1));
  const lines = sorted.flatMap(([key, inner]) => {
    const { lines, isBlock } = write(inner);
    if (isBlock) return [`${quote(key)}:`, ...(Array.isArray(inner) ? lines : lines.map(indent))];
    return [`${quote(key)}: ${lines[0]}`, ...lines.slice(1).map(indent)];
  });
  return { lines, isBlock: true };
}

/** @param {Json} value */
export const toYaml = (value) => `${write(value).lines.join("\n")}\n`;

/**
 * An object without the fields that the server maintains.
 * @param {KubeObject} object
 */
export function editable(object) {
  const { managedFields, resourceVersion, generation, uid, creationTimestamp, ...metadata } = /** @type {Json} */ (
    object.metadata
  );
  return { ...object, metadata, status: undefined };
}

/**
 * The documents of a stream that have content. Each is padded with empty lines, so that errors name the editor's line.
 * @param {string} text
 */
export function splitDocuments(text) {
  let offset = 0;
  const documents = text.split(/^---(?=\s|$)/m).map((document) => {
    const padded = "\n".repeat(offset) + document;
    offset += document.split("\n").length - 1;
    return padded;
  });
  return documents.filter((document) => /^[ \t]*[^\s#]/m.test(document));
}
