// The cells and the cursor of a terminal. No DOM.

/** @typedef {{ foreground?: string, background?: string, bold?: boolean, dim?: boolean, italic?: boolean, underline?: boolean, inverse?: boolean }} Style */
/** @typedef {{ text: string, style: Style }} Cell The right half of a wide character has no text. */

export const SCROLLBACK_LIMIT = 2000;
const WIDE =
  /[\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\uff00-\uff60\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;
const COMBINING = /\p{M}|\u200d/u;
/** The most UTF-16 units in one cell. */
const CELL_LIMIT = 16;

/** @type {(value: number, low: number, high: number) => number} */
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

export class Screen {
  columns = 80;
  rows = 24;
  /** @type {Style} */
  style = {};
  lines = Array.from({ length: this.rows }, () => this.#blank(this.columns));
  /** @type {Cell[][]} Lines that scrolled off the top and that the view has not taken yet. */
  scrolled = [];
  /** @type {Cell[][] | null} The normal lines, while a full-screen program uses the alternate ones. */
  normal = null;
  /** Equals `columns` when the next character wraps. */
  x = 0;
  y = 0;
  top = 0;
  bottom = this.rows - 1;
  wraps = true;
  inserts = false;
  #saved = { x: 0, y: 0, style: this.style };

  /**
   * @param {number} length
   * @returns {Cell[]}
   */
  #blank(length) {
    return Array(length).fill({
      text: " ",
      style: { background: this.style.background },
    });
  }

  /** @param {string} text One code point. */
  put(text) {
    if (text > "~" && COMBINING.test(text)) {
      const previous = this.lines[this.y][this.x - 1];
      if (previous?.text.length < CELL_LIMIT)
        this.lines[this.y][this.x - 1] = {
          ...previous,
          text: previous.text + text,
        };
      return;
    }
    const width = text > "~" && WIDE.test(text) ? 2 : 1;
    if (this.x + width > this.columns) {
      this.x = this.wraps ? 0 : this.columns - width;
      if (this.wraps) this.lineFeed();
    }
    if (this.inserts) this.shiftCells(width);
    this.lines[this.y][this.x++] = { text, style: this.style };
    if (width === 2) this.lines[this.y][this.x++] = { text: "", style: this.style };
  }

  /**
   * @param {number} x
   * @param {number} y
   */
  moveTo(x, y) {
    [this.x, this.y] = [clamp(x, 0, this.columns - 1), clamp(y, 0, this.rows - 1)];
  }

  lineFeed() {
    if (this.y !== this.bottom) {
      this.y = Math.min(this.y + 1, this.rows - 1);
      return;
    }
    if (this.top === 0 && !this.normal && this.scrolled.push(this.lines[0]) > SCROLLBACK_LIMIT) this.scrolled.shift();
    this.shiftLines(this.top, -1);
  }

  reverseLineFeed() {
    if (this.y === this.top) this.shiftLines(this.top, 1);
    else this.moveTo(this.x, this.y - 1);
  }

  /**
   * Inserts blank lines at `from` within the scrolling region, or deletes lines there if `count` is negative.
   * @param {number} from
   * @param {number} count
   */
  shiftLines(from, count) {
    if (from < this.top || from > this.bottom) return;
    for (let done = 0; done < Math.min(Math.abs(count), this.rows); done++) {
      this.lines.splice(count > 0 ? this.bottom : from, 1);
      this.lines.splice(count > 0 ? from : this.bottom, 0, this.#blank(this.columns));
    }
  }

  /**
   * Inserts blank cells at the cursor, or deletes cells there if `count` is negative.
   * @param {number} count
   */
  shiftCells(count) {
    const [line, blank] = [this.lines[this.y], this.#blank(Math.min(Math.abs(count), this.columns))];
    if (count > 0) line.splice(this.x, 0, ...blank);
    else line.splice(this.x, blank.length);
    this.lines[this.y] = [...line, ...blank].slice(0, this.columns);
  }

  /**
   * @param {number} from
   * @param {number} to Exclusive.
   */
  eraseCells(from, to) {
    this.lines[this.y].fill(this.#blank(1)[0], from, to);
  }

  /**
   * @param {number} from
   * @param {number} to Exclusive.
   */
  eraseLines(from, to) {
    for (let y = from; y < to; y++) this.lines[y] = this.#blank(this.columns);
  }

  /**
   * @param {number} top
   * @param {number} bottom
   */
  setRegion(top, bottom) {
    if (top >= Math.min(bottom, this.rows - 1)) return;
    [this.top, this.bottom] = [top, Math.min(bottom, this.rows - 1)];
    this.moveTo(0, 0);
  }

  saveCursor() {
    this.#saved = { x: this.x, y: this.y, style: this.style };
  }

  restoreCursor() {
    this.moveTo(this.#saved.x, this.#saved.y);
    this.style = this.#saved.style;
  }

  /** @param {boolean} isOn */
  useAlternate(isOn) {
    if (isOn && !this.normal) {
      this.saveCursor();
      [this.normal, this.lines] = [this.lines, this.lines.map(() => this.#blank(this.columns))];
    } else if (!isOn && this.normal) {
      [this.lines, this.normal] = [this.normal, null];
      this.resize(this.columns, this.rows);
      this.restoreCursor();
    }
  }

  /**
   * @param {number} columns
   * @param {number} rows
   */
  resize(columns, rows) {
    const above = this.lines.splice(0, Math.max(0, this.y + 1 - rows));
    if (!this.normal) this.scrolled.push(...above);
    this.lines = Array.from({ length: rows }, (_, y) =>
      [...(this.lines[y] ?? []), ...this.#blank(columns)].slice(0, columns),
    );
    [this.columns, this.rows, this.top, this.bottom] = [columns, rows, 0, rows - 1];
    this.moveTo(this.x, this.y - above.length);
  }
}
