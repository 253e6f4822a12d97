/** The values of the `tracestate` and `baggage` headers, as a frame carries them. */
import { fieldLimits } from "@mycnet/protocols/frame";
import type { Baggage, BaggageEntry, TraceState } from "@opentelemetry/api";

/** Joins as many of the first members as fit. They are ASCII. */
function joinWithin(members: readonly string[], maxBytes: number): string | undefined {
  let text: string | undefined;
  for (const member of members) {
    const longer = text === undefined ? member : `${text},${member}`;
    if (longer.length > maxBytes) break;
    text = longer;
  }
  return text;
}

/** W3C Trace Context 3.3.1.5 has a long list truncated by whole members, from its end. */
export function formatTraceState(state: TraceState | undefined): string | undefined {
  if (state === undefined) return undefined;
  return joinWithin(state.serialize().split(","), fieldLimits.traceState) || undefined;
}

/** Returns the header without the members' properties, which OpenTelemetry gives no meaning. */
export function formatBaggage(baggage: Baggage | undefined): string | undefined {
  if (baggage === undefined) return undefined;
  const escape = (text: string): string => encodeURIComponent(String(text).toWellFormed());
  const members = baggage.getAllEntries().map(([key, it]) => `${escape(key)}=${escape(it.value)}`);
  return joinWithin(members, fieldLimits.baggage);
}

/** Reads a header. A malformed member is left out. */
export function parseBaggage(header: string): Record<string, BaggageEntry> {
  const entries = header.split(",").flatMap((member): [string, BaggageEntry][] => {
    const [, key, value] = /^([^=;]+)=([^;]*)/.exec(member) ?? [];
    if (key === undefined) return [];
    try {
      return [[decodeURIComponent(key.trim()), { value: decodeURIComponent(value.trim()) }]];
    } catch {
      return [];
    }
  });
  return Object.fromEntries(entries);
}
