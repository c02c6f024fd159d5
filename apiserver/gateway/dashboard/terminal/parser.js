// Interprets the xterm control sequences that shells, editors and pagers use. Others, such as titles, links and
// clipboard access, are skipped. <https://invisible-island.net/xterm/ctlseqs/ctlseqs.html>

/** Longer parameters are cut. */
const PARAMETER_LIMIT = 128;
/** The DEC line-drawing characters, from `j` to `x`. */
const LINE_DRAWING = "┘┐┌└┼⎺⎻─⎼⎽├┤┴┬│";
/** @type {Record<number, import("./screen.js").Style>} */
const ATTRIBUTES = {
  1: { bold: true },
  2: { dim: true },
  3: { italic: true },
  4: { underline: true },
  7: { inverse: true },
  22: { bold: false, dim: false },
  23: { italic: false },
  24: { underline: false },
  27: { inverse: false },
  39: { foreground: undefined },
  49: { background: undefined },
};

/** @param {number} index In the palette of 256 colours. */
function colour(index) {
  if (index < 16) return `var(--ansi-${index})`;
  if (index >= 232) return `rgb(${Array(3).fill(8 + (index - 232) * 10)})`;
  return `rgb(${[36, 6, 1].map((unit) => Math.floor((index - 16) / unit) % 6).map((level) => level && 55 + level * 40)})`;
}

export class Parser {
  /** @type {"text" | "escape" | "charset" | "control" | "string"} */
  #state = "text";
  #collected = "";
  #drawsLines = false;
  #last = " ";
  showsCursor = true;
  applicationKeys = false;
  bracketedPaste = false;

  /**
   * @param {import("./screen.js").Screen} screen
   * @param {(text: string) => void} reply
   */
  constructor(screen, reply) {
    this.screen = screen;
    this.reply = reply;
  }

  /** @param {string} text */
  write(text) {
    for (const sign of text) {
      const state = this.#state;
      if (sign === "\x1b") [this.#state, this.#collected] = ["escape", ""];
      else if (state === "string") this.#state = sign === "\x07" ? "text" : state;
      else if (sign < " " || sign === "\x7f") this.#execute(sign);
      else if (state === "text") this.#print(sign);
      else if (state === "control" && sign < "@") this.#collected = (this.#collected + sign).slice(0, PARAMETER_LIMIT);
      else {
        this.#state = "text";
        if (state === "escape") this.#escape(sign);
        else if (state === "control") this.#control(sign);
        else if (this.#collected === "(") this.#drawsLines = sign === "0";
      }
    }
  }

  /** @param {string} sign */
  #print(sign) {
    this.#last = (this.#drawsLines && LINE_DRAWING[sign.charCodeAt(0) - 0x6a]) || sign;
    this.screen.put(this.#last);
  }

  /** @param {string} sign */
  #execute(sign) {
    const { screen } = this;
    if (sign === "\r") screen.x = 0;
    else if ("\n\v\f".includes(sign)) screen.lineFeed();
    else if (sign === "\b") screen.moveTo(Math.min(screen.x, screen.columns - 1) - 1, screen.y);
    else if (sign === "\t") screen.moveTo(screen.x + 8 - (screen.x % 8), screen.y);
  }

  /** @param {string} sign */
  #escape(sign) {
    const { screen } = this;
    if (sign === "[") this.#state = "control";
    else if ("]PX^_".includes(sign)) this.#state = "string";
    else if (sign < "0") [this.#state, this.#collected] = ["charset", sign];
    else if (sign === "7") screen.saveCursor();
    else if (sign === "8") screen.restoreCursor();
    else if (sign === "M") screen.reverseLineFeed();
    else if (sign === "D" || sign === "E") this.write(sign === "E" ? "\r\n" : "\n");
    else if (sign === "c") this.write("\x1b[?1049l\x1b[?25;7h\x1b[4l\x1b(B\x1b[m\x1b[r\x1b[2J");
  }

  /** @param {string} final */
  #control(final) {
    const { screen } = this;
    const { x, y, columns, rows } = screen;
    const numbers = this.#collected.replace(/^\?/, "").split(/[;:]/).map(Number);
    if (numbers.some(Number.isNaN)) return;
    if (this.#collected.startsWith("?")) {
      if (final === "h" || final === "l") for (const mode of numbers) this.#setMode(mode, final === "h");
      return;
    }
    const [mode, n] = [numbers[0], numbers[0] || 1];
    const eraseInLine = () => screen.eraseCells(mode === 0 ? x : 0, mode === 1 ? x + 1 : columns);
    /** @type {Record<string, () => unknown>} */
    const actions = {
      "@": () => screen.shiftCells(n),
      A: () => screen.moveTo(x, y - n),
      B: () => screen.moveTo(x, y + n),
      C: () => screen.moveTo(x + n, y),
      D: () => screen.moveTo(x - n, y),
      E: () => screen.moveTo(0, y + n),
      F: () => screen.moveTo(0, y - n),
      G: () => screen.moveTo(n - 1, y),
      H: () => screen.moveTo((numbers[1] || 1) - 1, n - 1),
      J: () => mode < 3 && [eraseInLine(), screen.eraseLines(mode === 0 ? y + 1 : 0, mode === 1 ? y : rows)],
      K: eraseInLine,
      L: () => screen.shiftLines(y, n),
      M: () => screen.shiftLines(y, -n),
      P: () => screen.shiftCells(-n),
      S: () => screen.shiftLines(screen.top, -n),
      T: () => screen.shiftLines(screen.top, n),
      X: () => screen.eraseCells(x, x + n),
      b: () => Array.from({ length: Math.min(n, columns) }, () => screen.put(this.#last)),
      c: () => this.reply("\x1b[?1;2c"),
      d: () => screen.moveTo(x, n - 1),
      f: () => actions.H(),
      h: () => mode === 4 && Object.assign(screen, { inserts: true }),
      l: () => mode === 4 && Object.assign(screen, { inserts: false }),
      m: () => Object.assign(screen, { style: restyle(screen.style, numbers) }),
      n: () => mode === 6 && this.reply(`\x1b[${y + 1};${Math.min(x + 1, columns)}R`),
      r: () => screen.setRegion(n - 1, (numbers[1] || rows) - 1),
      s: () => screen.saveCursor(),
      u: () => screen.restoreCursor(),
    };
    actions[final]?.();
  }

  /**
   * @param {number} mode
   * @param {boolean} isOn
   */
  #setMode(mode, isOn) {
    if (mode === 1) this.applicationKeys = isOn;
    else if (mode === 7) this.screen.wraps = isOn;
    else if (mode === 25) this.showsCursor = isOn;
    else if (mode === 2004) this.bracketedPaste = isOn;
    else if ([47, 1047, 1049].includes(mode)) this.screen.useAlternate(isOn);
  }
}

/**
 * The style after a "select graphic rendition" sequence.
 * @param {import("./screen.js").Style} before
 * @param {number[]} codes
 */
export function restyle(before, codes) {
  let style = { ...before };
  for (let code = codes.shift(); code !== undefined; code = codes.shift()) {
    const [tens, unit] = [Math.floor(code / 10), code % 10];
    const layer = tens === 3 || tens === 9 ? "foreground" : "background";
    if (code === 0) style = {};
    else if (code === 38 || code === 48)
      style[layer] = codes.shift() === 5 ? colour(codes.shift() ?? 0) : `rgb(${codes.splice(0, 3)})`;
    else if ([3, 4, 9, 10].includes(tens) && unit < 8) style[layer] = colour(tens > 4 ? unit + 8 : unit);
    else Object.assign(style, ATTRIBUTES[code]);
  }
  return style;
}
