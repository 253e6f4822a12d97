/** Registers an operator's requests about sessions, and the conversion of states. */
import { rowsAreLinked } from "../../../shared/shards/internal_types.ts";
import { ruleRow } from "../expiry/shard_expiry.ts";
import { SessionType } from "../handlers/session_type.ts";
import type { ConvertInput } from "../requests/states.ts";
import type { HostedFeature, ShardFeature } from "../../shards/primary/feature.ts";
import { convertHere } from "./local_conversion.ts";
import { sessionRequests } from "./session_requests.ts";
import type { SessionPrimary } from "./session_runner.ts";

/** A hosted session type. */
interface HostedSessions extends HostedFeature<SessionPrimary> {
  readonly type: SessionType;
}

/** The feature. */
export const sessionsFeature: ShardFeature<SessionPrimary, HostedSessions> = {
  name: "sessions",
  rowPrefix: ruleRow,
  host({ type, primaries }) {
    if (!(type instanceof SessionType)) return undefined;
    return {
      type,
      facts: type.expires ? { expiry: type.rule } : {},
      lead: (primary: SessionPrimary) => primary,
      get warning() {
        return parkedTimers(type, primaries());
      },
    };
  },
  handlers: sessionRequests,
  hostHandlers: { convert: ({ hosted }, input: ConvertInput) => convertHere(hosted.type, input) },
  rules: {
    replace: {
      writes: "deleted or restored a session",
      otherwise(type) {
        throw rowsAreLinked(type);
      },
    },
    retryTimers: { writes: "retried parked timers", otherwise: () => [] },
    convert: { access: "read or host", otherwise: () => null },
  },
};

function parkedTimers(type: SessionType, primaries: readonly SessionPrimary[]): string | undefined {
  if (!primaries.some((it) => it.runner.scheduler.losses.hasParked)) return undefined;
  return `timers of "${type.name}" that keep killing their host are parked; ` +
    `see \`mycnet sessions timers ${type.name}\``;
}
