/** Rewrites the dates that spreadsheets write, such as `31.12.2026 9:30`, in ISO 8601. */
import { MycnetError } from "../../../core/mod.ts";
import { UnclearValue } from "./import_errors.ts";

/** Which of a date's first two numbers is the day. */
export type DateOrder = "day first" | "month first";

/** Returns a text's day and time in ISO 8601, or undefined if it does not have the format. */
type Parser = (text: string, format: string) => { day: string; time: string } | undefined;

const clearFormats = [
  ...["yyyy/M/d", "yyyy.M.d", "yyyy-M-d"],
  ...["d MMM yyyy", "d MMMM yyyy", "d-MMM-yyyy", "MMM d, yyyy", "MMMM d, yyyy"],
];
const formatsByOrder: Readonly<Record<DateOrder, readonly string[]>> = {
  "day first": ["d.M.yyyy", "d/M/yyyy", "d-M-yyyy"],
  "month first": ["M/d/yyyy", "M.d.yyyy", "M-d-yyyy"],
};
const orders = Object.keys(formatsByOrder) as DateOrder[];
const timeFormats = ["H:mm", "H:mm:ss", "H:mm:ss.u", "h:mm a", "h:mm:ss a"];
const timeOfDay = /(?:T|,? )(?<time>\d\d?:[\d:.]+(?: [AP]M)?) ?(?<offset>Z|UTC|GMT|[+-][\d:]+)?$/i;
const shortYear = /^\d\d?[./-]\w+[./-]\d\d$/;
const maxLength = 64;
const maxRememberedDays = 10_000;

/** Reads the dates of one file. */
export class Calendar {
  readonly #parse: Parser;
  readonly #format: string | undefined;
  /** Trying formats is slow, and the rows of a file share few days. */
  readonly #days = new Map<string, ReadonlyMap<DateOrder | "clear", string>>();

  private constructor(parse: Parser, format: string | undefined) {
    this.#parse = parse;
    this.#format = format;
  }

  /** @param format the value of `--date-format`. @throws `usage`. */
  static async load(format: string | undefined): Promise<Calendar> {
    const tokens = format?.toLowerCase().replaceAll("m", "M");
    if (tokens !== undefined && !/^(?=.*d)(?=.*M)(?=.*yy)[dMy\W]+$/.test(tokens)) {
      const expected = "expected the day's format without a time, such as d.m.yyyy or m/d/yy";
      throw new MycnetError("usage", `--date-format: ${expected}, not "${format}"`);
    }
    const { DateTime } = await import("luxon");
    const locale = "en-US";
    const parsers = new Map<string, unknown>();
    const parse: Parser = (text, format) => {
      const parser = parsers.getOrInsertComputed(
        format,
        () => DateTime.buildFormatParser(format, { locale }),
      );
      const read = DateTime.fromFormatParser(text, parser, { zone: "utc", locale });
      if (!read.isValid) return undefined;
      return { day: read.toISODate(), time: read.toISOTime({ includeOffset: false }) };
    };
    return new Calendar(parse, tokens);
  }

  /** Returns the order of a date that can be read in only one. */
  orderOf(text: string): DateOrder | undefined {
    if (!/^\d\d?[./-]/.test(text) || text.length > maxLength) return undefined;
    const readings = this.#readingsOf(text.replace(timeOfDay, ""));
    const [order, other] = orders.filter((it) => readings.has(it));
    return other === undefined ? order : undefined;
  }

  /**
   * Returns undefined if the text is no date.
   * @param order that of the file's other dates.
   * @throws {UnclearValue}
   */
  toIso(written: string, order: DateOrder | undefined): string | undefined {
    if (written.length > maxLength) return undefined;
    const text = written.replace(/\s+/g, " ");
    const day = this.#dayOf(text.replace(timeOfDay, ""), order);
    const { time, offset = "" } = timeOfDay.exec(text)?.groups ?? {};
    if (day === undefined || time === undefined) return day;
    // The parser would wrap such an hour around, and leave the day as it is.
    const hour = parseInt(time);
    if (hour > 12 && /[AP]M$/i.test(time)) return undefined;
    if (hour > 23) return `${day}T${time}${offset}`;
    for (const format of timeFormats) {
      const read = this.#parse(time, format);
      if (read !== undefined) return `${day}T${read.time}${offset}`;
    }
    return undefined;
  }

  #dayOf(text: string, order: DateOrder | undefined): string | undefined {
    const readings = this.#readingsOf(text);
    if (readings.size === 0 && this.#format === undefined && shortYear.test(text)) {
      throw new UnclearValue("has no century; set --date-format, such as d.m.yy or m/d/yy");
    }
    if (order !== undefined && readings.size > 0 && !readings.has("clear")) {
      if (readings.has(order)) return readings.get(order);
      throw new UnclearValue(`does not have the ${order}, as earlier dates do; set --date-format`);
    }
    const [day, other] = new Set(readings.values());
    if (other === undefined) return day;
    const [mark] = /\D/.exec(text)!;
    const formats = `d${mark}m${mark}yyyy or m${mark}d${mark}yyyy`;
    throw new UnclearValue(`may be ${day} or ${other}; set --date-format to ${formats}`);
  }

  #readingsOf(text: string): ReadonlyMap<DateOrder | "clear", string> {
    if (this.#days.size >= maxRememberedDays) this.#days.clear();
    return this.#days.getOrInsertComputed(text, () => {
      const readings = new Map<DateOrder | "clear", string>();
      const tryFormats = (kind: DateOrder | "clear", formats: readonly string[]): void => {
        const day = formats.values().map((it) => this.#parse(text, it)?.day).find(Boolean);
        if (day !== undefined) readings.set(kind, day);
      };
      if (this.#format !== undefined) tryFormats("clear", [this.#format]);
      else {
        for (const order of orders) tryFormats(order, formatsByOrder[order]);
        if (readings.size === 0) tryFormats("clear", clearFormats);
      }
      return readings;
    });
  }
}
