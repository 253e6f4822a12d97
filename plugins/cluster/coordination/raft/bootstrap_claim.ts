/**
 * Keeps two nodes that are told to bootstrap at the same time from starting a Raft group each.
 *
 * A node claims the job by serving a marker service, which the directory tells to all linked nodes.
 * It gives up if it sees a claim before it makes its own. Of claims that cross on their way, that
 * of the lowest node id counts. This needs the claims to arrive within half of `waitMs`; nodes
 * that cannot reach each other cannot be kept apart.
 */
import { z } from "zod";
import {
  defineService,
  type Host,
  MycnetError,
  type Peers,
  type Services,
} from "../../../../core/mod.ts";

/** How long a claim has to stand unopposed, in ms. */
const waitMs = 2000;

/** The service by which a node announces its claim. */
export const bootstrapMarker = defineService("mycnet.bootstrap", {
  version: 1,
  methods: { ping: { input: z.null(), output: z.null() } },
});

/** The dependencies of {@linkcode claimBootstrap}. */
export interface ClaimSetup {
  readonly host: Host;
  readonly peers: Peers;
  readonly services: Services;
  /** This node's id. */
  readonly self: string;
  readonly signal: AbortSignal;
}

/**
 * Claims the bootstrap for this node. Dispose of the claim once the group is announced.
 * @throws `conflict` naming the node that bootstraps.
 */
export async function claimBootstrap(setup: ClaimSetup): Promise<AsyncDisposable> {
  const { host, peers, services, self, signal } = setup;
  const claimants = () =>
    services.records()
      .filter((it) => it.services.some(({ name }) => name === bootstrapMarker.name))
      .map(({ node }) => node)
      .filter((node) => node === self || peers.link(node)?.peer.type === "sclerotia");
  const yieldTo = (node: string | undefined) => {
    if (node === undefined) return;
    throw new MycnetError("conflict", `${node} is already bootstrapping the Raft group`, {
      remedy: "No action is needed: this node will join that group.",
    });
  };
  yieldTo(claimants()[0]);
  await using claim = new AsyncDisposableStack();
  claim.use(services.serve(bootstrapMarker, { ping: () => null }, { drainTimeoutMs: 0 }));
  await host.sleep(waitMs, signal);
  yieldTo(claimants().find((node) => node < self));
  return claim.move();
}
