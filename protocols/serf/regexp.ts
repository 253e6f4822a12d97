/**
 * Matches regular expressions from the network in linear time.
 *
 * A backtracking engine, such as JavaScript's, can be kept busy for years by thirty
 * characters; whoever can gossip could stop every node with one query. So an
 * expression becomes a program of few instructions (Thompson 1968, in the form of
 * Cox's "Regular Expression Matching: the Virtual Machine Approach"), and all its
 * threads walk over the text together: states times characters, never more.
 * `cost` tells that product before anything is run, for callers that have a budget.
 *
 * re2js matches in the same way, but loading it adds 15 ms to the start of every node that
 * gossips, and it has no such bound on compiling: 250 characters take it 0.3 s.
 */

/** Instructions of one program. */
const maxInstructions = 512;
/** Steps of compiling: repetitions of nothing take steps and emit nothing. */
const maxSteps = 4096;

type Instruction =
  | { readonly op: "set"; readonly set: CharSet }
  | { readonly op: "assert"; readonly what: Assertion["what"] }
  /** Goes on at both places. */
  | { readonly op: "split"; a: number; b: number }
  | { readonly op: "match" };

/** A regular expression that runs in linear time. */
export class Regexp {
  readonly #program: readonly Instruction[];

  /** Compiles. @throws {RegexpError} for what is wrong, not supported or too long. */
  constructor(expression: string) {
    this.#program = compile(parseRegexp(expression));
  }

  /** The most steps that matching a text of so many characters can take. */
  cost(characters: number): number {
    return this.#program.length * (characters + 1);
  }

  /** True if it matches anywhere in the text. */
  test(text: string): boolean {
    const chars = Array.from(text, (char) => char.codePointAt(0)!);
    let current = new Threads(this.#program.length);
    let next = new Threads(this.#program.length);
    for (let at = 0; at <= chars.length; at++) {
      // A match may begin anywhere: a new thread at each character.
      if (this.#follow(current, 0, chars, at)) return true;
      next.clear();
      if (at === chars.length) return false;
      for (const place of current.places()) {
        const instruction = this.#program[place]!;
        if (instruction.op !== "set" || !contains(instruction.set, chars[at]!)) continue;
        if (this.#follow(next, place + 1, chars, at + 1)) return true;
      }
      [current, next] = [next, current];
    }
    return false;
  }

  /** Adds a thread and all places that it reaches without a character. True if one is the end. */
  #follow(threads: Threads, start: number, chars: readonly number[], at: number): boolean {
    const open = [start];
    for (let place = open.pop(); place !== undefined; place = open.pop()) {
      if (!threads.add(place)) continue;
      const instruction = this.#program[place]!;
      if (instruction.op === "match") return true;
      if (instruction.op === "split") open.push(instruction.b, instruction.a);
      else if (instruction.op === "assert" && holds(instruction.what, chars, at)) {
        open.push(place + 1);
      }
    }
    return false;
  }
}

/** A set of places in a program, in the order of their coming. */
class Threads {
  readonly #list: Int32Array;
  readonly #has: Uint8Array;
  #size = 0;

  constructor(capacity: number) {
    this.#list = new Int32Array(capacity);
    this.#has = new Uint8Array(capacity);
  }

  add(place: number): boolean {
    if (this.#has[place] === 1) return false;
    this.#has[place] = 1;
    this.#list[this.#size++] = place;
    return true;
  }

  places(): Int32Array {
    return this.#list.subarray(0, this.#size);
  }

  clear(): void {
    this.#has.fill(0);
    this.#size = 0;
  }
}

function isWord(code: number | undefined): boolean {
  return code !== undefined && code < 0x80 && /\w/.test(String.fromCharCode(code));
}

function holds(what: Assertion["what"], chars: readonly number[], at: number): boolean {
  if (what === "start") return at === 0;
  if (what === "end") return at === chars.length;
  return (isWord(chars[at - 1]) !== isWord(chars[at])) === (what === "word");
}

function contains(set: CharSet, code: number): boolean {
  let found = inRanges(set.ranges, code);
  if (!found && set.fold) {
    const char = String.fromCodePoint(code);
    const lower = char.toLowerCase();
    const upper = char.toUpperCase();
    found = inRanges(set.ranges, lower.codePointAt(0)!) ||
      inRanges(set.ranges, upper.codePointAt(0)!);
  }
  return found !== set.negated;
}

function inRanges(ranges: readonly number[], code: number): boolean {
  for (let i = 0; i < ranges.length; i += 2) {
    if (code >= ranges[i]! && code <= ranges[i + 1]!) return true;
  }
  return false;
}

function compile(root: Node): Instruction[] {
  const program: Instruction[] = [];
  let steps = 0;
  const emit = (instruction: Instruction): number => {
    if (program.length >= maxInstructions) throw tooExpensive();
    return program.push(instruction) - 1;
  };
  const split = (): { a: number; b: number } => {
    const place = emit({ op: "split", a: 0, b: 0 });
    const instruction = program[place] as { a: number; b: number };
    instruction.a = instruction.b = place + 1;
    return instruction;
  };
  const add = (node: Node): void => {
    if (++steps > maxSteps) throw tooExpensive();
    switch (node.kind) {
      case "set":
        emit({ op: "set", set: node });
        break;
      case "assert":
        emit({ op: "assert", what: node.what });
        break;
      case "sequence":
        node.items.forEach(add);
        break;
      case "either": {
        const ends: { a: number; b: number }[] = [];
        node.items.forEach((item, i) => {
          if (i === node.items.length - 1) return add(item);
          const fork = split();
          add(item);
          ends.push(split());
          fork.b = program.length;
        });
        for (const end of ends) end.a = end.b = program.length;
        break;
      }
      case "repeat": {
        for (let i = 0; i < node.min; i++) add(node.item);
        if (node.max === Infinity) {
          const start = program.length;
          const fork = split();
          add(node.item);
          const back = split();
          back.a = back.b = start;
          fork.b = program.length;
          break;
        }
        const forks: { b: number }[] = [];
        for (let i = node.min; i < node.max; i++) {
          forks.push(split());
          add(node.item);
        }
        for (const fork of forks) fork.b = program.length;
      }
    }
  };
  add(root);
  emit({ op: "match" });
  return program;
}

function tooExpensive(): RegexpError {
  return new RegexpError("it repeats too much: use fewer or smaller repetitions");
}

// Regular expressions from the network, parsed: the part of Go's syntax (RE2) that
// people write in filters.
//
// Literals, `.`, classes with ranges, `\d \w \s` and their opposites, groups,
// alternatives, `* + ? {m,n}` (lazy ones too), `^ $ \A \z \b \B`, and the flags i
// and s. Backreferences and lookaround do not exist in RE2; Unicode and POSIX
// classes and multi-line mode are refused with a reason. Lengths are bounded here,
// so that recursion is; compiling bounds the rest.

/** The longest expression, in UTF-16 code units. */
export const maxExpression = 256;
/** The largest number in braces, as RE2 has it. */
const maxRepeat = 1000;
const maxCodePoint = 0x10ffff;

/** An expression that is wrong, not supported, or too expensive. */
export class RegexpError extends Error {
  /** Makes one. */
  constructor(message: string) {
    super(message);
    this.name = "RegexpError";
  }
}

/** A set of characters: pairs of first and last code point. */
export interface CharSet {
  readonly kind: "set";
  readonly ranges: readonly number[];
  readonly negated: boolean;
  readonly fold: boolean;
}

/** What must hold between two characters. */
export interface Assertion {
  readonly kind: "assert";
  readonly what: "start" | "end" | "word" | "notWord";
}

/** A piece of an expression. */
export type Node =
  | CharSet
  | Assertion
  | { readonly kind: "sequence"; readonly items: readonly Node[] }
  | { readonly kind: "either"; readonly items: readonly Node[] }
  | { readonly kind: "repeat"; readonly item: Node; readonly min: number; readonly max: number };

const digits = [0x30, 0x39];
const words = [0x30, 0x39, 0x41, 0x5a, 0x5f, 0x5f, 0x61, 0x7a];
const spaces = [0x09, 0x0a, 0x0c, 0x0d, 0x20, 0x20];
const controls: Readonly<Record<string, number>> = { t: 9, n: 10, v: 11, f: 12, r: 13, a: 7 };

/** Parses an expression. @throws {RegexpError} */
export function parseRegexp(text: string): Node {
  if (text.length > maxExpression) {
    throw new RegexpError(`${text.length} characters, at most ${maxExpression}`);
  }
  return new Parser(text).parse();
}

/** The code points that are in none of the ranges. */
function complement(ranges: readonly number[]): number[] {
  const sorted: [number, number][] = [];
  for (let i = 0; i < ranges.length; i += 2) sorted.push([ranges[i]!, ranges[i + 1]!]);
  sorted.sort((a, b) => a[0] - b[0]);
  const rest: number[] = [];
  let from = 0;
  for (const [first, last] of sorted) {
    if (first > from) rest.push(from, first - 1);
    from = Math.max(from, last + 1);
  }
  if (from <= maxCodePoint) rest.push(from, maxCodePoint);
  return rest;
}

class Parser {
  readonly #chars: string[];
  #at = 0;
  #fold = false;
  #dotAll = false;

  constructor(text: string) {
    this.#chars = [...text];
  }

  parse(): Node {
    const node = this.#either();
    if (this.#at < this.#chars.length) throw new RegexpError("an unopened )");
    return node;
  }

  #peek(): string | undefined {
    return this.#chars[this.#at];
  }

  #take(wanted: string): boolean {
    if (this.#chars[this.#at] !== wanted) return false;
    this.#at++;
    return true;
  }

  #next(): string {
    const char = this.#chars[this.#at++];
    if (char === undefined) throw new RegexpError("it ends too early");
    return char;
  }

  #either(): Node {
    const items = [this.#sequence()];
    while (this.#take("|")) items.push(this.#sequence());
    return items.length === 1 ? items[0]! : { kind: "either", items };
  }

  #sequence(): Node {
    const items: Node[] = [];
    for (let char = this.#peek(); char !== undefined; char = this.#peek()) {
      if (char === "|" || char === ")") break;
      const item = this.#atom();
      if (item !== undefined) items.push(this.#repeated(item));
    }
    return { kind: "sequence", items };
  }

  #repeated(item: Node): Node {
    const bounds = this.#bounds();
    if (bounds === undefined) return item;
    this.#take("?"); // Lazy: finds the same, only other ends of it.
    const before = this.#at;
    if (this.#bounds() !== undefined) {
      throw new RegexpError(`a repetition of a repetition at character ${before + 1}`);
    }
    return { kind: "repeat", item, min: bounds[0], max: bounds[1] };
  }

  #bounds(): [number, number] | undefined {
    if (this.#take("*")) return [0, Infinity];
    if (this.#take("+")) return [1, Infinity];
    if (this.#take("?")) return [0, 1];
    const match = /^\{(\d{1,4})(,(\d{0,4}))?\}/.exec(
      this.#chars.slice(this.#at, this.#at + 12).join(""),
    );
    if (match === null) return undefined; // A brace that is no count stands for itself.
    this.#at += match[0].length;
    const min = Number(match[1]);
    const max = match[2] === undefined ? min : match[3] === "" ? Infinity : Number(match[3]);
    if (min > max || min > maxRepeat || (max !== Infinity && max > maxRepeat)) {
      throw new RegexpError(`an impossible repetition ${match[0]}`);
    }
    return [min, max];
  }

  /** Undefined: it was only a change of flags. */
  #atom(): Node | undefined {
    const char = this.#next();
    switch (char) {
      case "(":
        return this.#group();
      case "[":
        return this.#set();
      case ".":
        return this.#charSet(this.#dotAll ? [] : [10, 10], true);
      case "^":
        return { kind: "assert", what: "start" };
      case "$":
        return { kind: "assert", what: "end" };
      case "\\":
        return this.#escape();
      case "*":
      case "+":
      case "?":
        throw new RegexpError(`nothing to repeat before "${char}"`);
    }
    return this.#literal(char.codePointAt(0)!);
  }

  #charSet(ranges: readonly number[], negated = false): CharSet {
    return { kind: "set", ranges, negated, fold: this.#fold };
  }

  #literal(code: number): CharSet {
    return this.#charSet([code, code]);
  }

  #group(): Node | undefined {
    const fold = this.#fold;
    const dotAll = this.#dotAll;
    if (this.#take("?")) {
      if (this.#peek() === "P" || this.#peek() === "<") {
        this.#take("P");
        if (!this.#take("<")) throw new RegexpError("an unknown kind of group");
        while (/^\w$/.test(this.#peek() ?? "")) this.#at++;
        if (!this.#take(">")) throw new RegexpError("a group's name without its end");
      } else if (this.#flags()) return undefined;
    }
    const node = this.#either();
    if (!this.#take(")")) throw new RegexpError("a ( without its )");
    this.#fold = fold;
    this.#dotAll = dotAll;
    return node;
  }

  /** True if the group is closed already, so that the flags hold for what follows. */
  #flags(): boolean {
    let value = true;
    while (true) {
      const char = this.#next();
      if (char === ":") return false;
      if (char === ")") return true;
      if (char === "-") value = false;
      else if (char === "i") this.#fold = value;
      else if (char === "s") this.#dotAll = value;
      else throw new RegexpError(`the flag or group (?${char} is not supported`);
    }
  }

  #escape(): Node {
    const char = this.#next();
    if (char === "A") return { kind: "assert", what: "start" };
    if (char === "z") return { kind: "assert", what: "end" };
    if (char === "b") return { kind: "assert", what: "word" };
    if (char === "B") return { kind: "assert", what: "notWord" };
    const ranges = this.#escaped(char);
    return this.#charSet(ranges);
  }

  /** What an escape stands for, in a class or outside. */
  #escaped(char: string): readonly number[] {
    switch (char) {
      case "d":
        return digits;
      case "D":
        return complement(digits);
      case "w":
        return words;
      case "W":
        return complement(words);
      case "s":
        return spaces;
      case "S":
        return complement(spaces);
      case "x": {
        const code = this.#hex();
        return [code, code];
      }
    }
    const control = controls[char];
    if (control !== undefined) return [control, control];
    if (/^[A-Za-z0-9]$/.test(char)) throw new RegexpError(`\\${char} is not supported`);
    const code = char.codePointAt(0)!;
    return [code, code];
  }

  #hex(): number {
    let digits = "";
    if (this.#take("{")) {
      while (!this.#take("}")) digits += this.#next();
    } else digits = this.#next() + this.#next();
    const code = parseInt(digits, 16);
    if (!/^[0-9A-Fa-f]{1,6}$/.test(digits) || code > maxCodePoint) {
      throw new RegexpError(`\\x${digits} is no character`);
    }
    return code;
  }

  #set(): CharSet {
    const negated = this.#take("^");
    const ranges: number[] = [];
    for (let first = true; first || this.#peek() !== "]"; first = false) {
      const char = this.#next();
      if (char === "[" && this.#peek() === ":") {
        throw new RegexpError("classes such as [:alpha:] are not supported: write their ranges");
      }
      const from = char === "\\" ? this.#escaped(this.#next()) : [char.codePointAt(0)!];
      if (from.length !== 1 && !(from.length === 2 && from[0] === from[1])) {
        ranges.push(...from);
        continue;
      }
      let to = from[0]!;
      if (this.#peek() === "-" && this.#chars[this.#at + 1] !== "]") {
        this.#at++;
        const last = this.#next();
        const end = last === "\\" ? this.#escaped(this.#next()) : [last.codePointAt(0)!];
        to = end[0]!;
        if (end.length > 1 && end[0] !== end[1] || to < from[0]!) {
          throw new RegexpError("a range that ends before it starts");
        }
      }
      ranges.push(from[0]!, to);
    }
    this.#at++;
    return this.#charSet(ranges, negated);
  }
}
