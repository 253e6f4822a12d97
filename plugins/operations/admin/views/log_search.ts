/** Selects log lines. The node that has them does so, since a reader gets only the latest. */
import type { LogLine } from "../../../../core/mod.ts";

/** What a reader looks for. */
export interface LogSearch {
  /** The id of a gateway's request. */
  readonly request?: string | undefined;
  /** Words that a line must all contain, in any case. */
  readonly search?: string | undefined;
}

type Line = Pick<LogLine, "level" | "message" | "fields">;

/** Returns the test of a line. */
export function lineTest({ request, search = "" }: LogSearch): (line: Line) => boolean {
  const words = search.toLowerCase().split(" ").filter(Boolean);
  return (line) => {
    if (request !== undefined && line.fields.requestId !== request) return false;
    if (words.length === 0) return true;
    const text = textOfLine(line).toLowerCase();
    return words.every((it) => text.includes(it));
  };
}

/** Has the fields as the dashboard shows them. */
function textOfLine({ level, message, fields }: Line): string {
  const pairs = Object.entries(fields).map(([name, value]) =>
    `${name}=${typeof value === "string" ? value : JSON.stringify(value)}`
  );
  return [level, message, ...pairs].join(" ");
}
