/** The route /api/v1/cluster/application. It answers in time, whatever is unavailable. */
import { type Host, raceTimeout, textOf } from "../../../core/mod.ts";
import type {
  ApplicationSource,
  ApplicationStatus,
} from "../../shared/views/application_status.ts";

/** The time limit of a source's requests, in ms. */
const timeout = 1500;
/** How long a source may take in all, in ms. Its own error says more, so this is a little longer. */
const limitMs = 1800;

/** Asks all sources at once, and merges their parts. */
export async function readApplication(
  host: Host,
  sources: Iterable<ApplicationSource>,
  signal: AbortSignal,
): Promise<ApplicationStatus> {
  const parts = await Promise.all([...sources].map((it) => readPart(host, it, signal)));
  const unavailable = parts.flatMap((it) => it.unavailable ?? []);
  return Object.assign({}, ...parts, { unavailable });
}

function readPart(
  host: Host,
  source: ApplicationSource,
  signal: AbortSignal,
): Promise<Partial<ApplicationStatus>> {
  const unavailable = (reason: string): Partial<ApplicationStatus> => ({
    unavailable: [{ part: source.part, reason }],
  });
  const reading = source.read({ signal, timeout }).catch((error) => unavailable(textOf(error)));
  return raceTimeout(host, limitMs, reading, () => unavailable(`no answer within ${limitMs} ms`));
}
