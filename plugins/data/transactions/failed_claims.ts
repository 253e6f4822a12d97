/** The operator's command that frees the idempotency keys of a method's failed calls. */
import { z } from "zod";
import { type Coordination, decodeFailure, type Host, type Sessions } from "../../../core/mod.ts";
import { typedGroup, typedRoute } from "../../shared/http/router.ts";
import { claimsEnabled } from "../../shared/shards/internal_types.ts";
import {
  allClaims,
  claimClient,
  type ClaimHost,
  type ClaimRow,
  hasServerEnded,
} from "./claim_rows.ts";
import { isTypeEnabled } from "./markers.ts";

const path = "/api/v1/idempotency-keys";
/** How long one request works, in ms. */
const stepMs = 3000;

const freeBody = z.strictObject({
  method: z.string().max(512).regex(/^[^/]+\/[^/]+$/, "must be <service>/<method>")
    .describe("The method, as `service/method`."),
  dryRun: z.boolean().default(false).describe("Only count the keys."),
  after: z.string().max(1024).optional().describe("The `next` of the previous answer."),
});

/** The dependencies of {@linkcode claimRoutes}. */
export interface ClaimRouteDependencies {
  readonly host: Host;
  readonly claimHost: ClaimHost;
  readonly sessions: () => Sessions;
  readonly engine: () => Coordination;
}

/** The result of one request. */
interface FreedKeys {
  /** The number of keys that were freed, or that a dry run would free. */
  readonly freed: number;
  /** Set if keys are left. Pass it as `after`. */
  readonly next?: string;
}

/** Creates the admin route. */
export function claimRoutes(dependencies: ClaimRouteDependencies) {
  return typedGroup(path, [
    typedRoute("POST", `${path}/free`, {
      summary: "Frees the next idempotency keys of a method's failed calls.",
      body: freeBody,
      handler: ({ body }) => freeSome(dependencies, body),
    }),
  ]);
}

async function freeSome(
  { host, claimHost, sessions, engine }: ClaimRouteDependencies,
  { method, dryRun, after }: z.output<typeof freeBody>,
): Promise<FreedKeys> {
  if (!(await isTypeEnabled(engine(), claimsEnabled))) return { freed: 0 };
  const claims = allClaims(sessions());
  const untilMs = host.now() + stepMs;
  let freed = 0;
  let next: string | undefined;
  for await (const { key, state } of claims.list({ prefix: `${method}/`, after })) {
    if (state !== null && hasFailed(state, claimHost)) {
      // If the key has been taken again since it was listed, its new claim has another id.
      if (!dryRun) await claimClient(sessions(), key).settle({ id: state.id }, {});
      freed++;
    }
    if (host.now() >= untilMs) {
      next = key;
      break;
    }
  }
  if (freed > 0 && !dryRun) host.log.warn("An operator freed idempotency keys", { method, freed });
  return next === undefined ? { freed } : { freed, next };
}

/** True if a call has ended with neither a result nor a declared error. */
function hasFailed(claim: ClaimRow, claimHost: ClaimHost): boolean {
  const { outcome } = claim;
  if (outcome === undefined) return hasServerEnded(claim, claimHost);
  // Only a declared error can be too large to keep.
  if (outcome.ok || outcome.body === undefined) return false;
  return decodeFailure(outcome.body).code !== "application";
}
