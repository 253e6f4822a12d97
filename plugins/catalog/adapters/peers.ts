/** Completes a provider of peers that has no link to its own node and reports no addresses. */
import { defaultCapabilities } from "@mycnet/protocols/negotiation";
import {
  type HealthStatistics,
  identity,
  type Kernel,
  type MessageHandler,
  MycnetError,
  type Needs,
  type Peers,
  type peers,
  type Provided,
  type Scope,
  settings,
  transport,
  withMembers,
} from "../../../core/mod.ts";
import { type SelfLink, selfLink } from "../../cluster/peers/self_link.ts";
import { AddressAdvertiser, type LocalAddress } from "../../cluster/peers/address_advertiser.ts";

type BasicPeers = Provided<typeof peers>;
type Lookup = Pick<Kernel, "live">;

/** Derives the newer members from `list`, `get` and the node's transports. */
export function completePeers(
  basic: BasicPeers,
  scope: Scope<unknown, Needs>,
  kernel: Lookup,
): Peers {
  const { host, id: plugin } = scope;
  const whereabouts = scope.own(
    new AddressAdvertiser({
      host,
      transports: () => kernel.live(transport),
      interfaces,
    }),
  );
  const identities = kernel.live(identity);
  const isSelf = (id: string): boolean => id === [...identities][0]?.self.id;
  const healthStatistics = (id: string): HealthStatistics | undefined => {
    if (!isSelf(id) && !basic.get(id) && !basic.link(id)) return undefined;
    const health = basic.get(id)?.health ?? "healthy";
    const quality = { healthy: 1, degraded: 0.5, unhealthy: 0 }[health];
    const latencyMs = isSelf(id) ? 0 : basic.link(id)?.info.roundTripMs;
    return { health, quality, latencyMs, loss: 0, bandwidth: 0 };
  };
  return withMembers<Peers>(basic, {
    get addresses() {
      return whereabouts.addresses;
    },
    literalAddress: (bound, advertised) => whereabouts.literal(bound, advertised),
    ids: () =>
      basic.list().filter(({ state }) => state !== "dead" && state !== "left").map(({ id }) => id),
    healthStatistics,
    vitals: healthStatistics,
    dialPrivate: () =>
      Promise.reject(
        new MycnetError("unreachable", `The plugin "${plugin}" does not implement dialPrivate()`),
      ),
  }, withSelfLink(basic, scope, kernel, isSelf));
}

/** Replaces the members that involve the link to this node, and maps the link use `stream`. */
function withSelfLink(
  basic: BasicPeers,
  { host, own }: Scope<unknown, Needs>,
  kernel: Lookup,
  isSelf: (id: string) => boolean,
): Partial<Peers> {
  const handlers = new Map<number, MessageHandler>();
  let onAck: Parameters<Peers["acks"]>[0] | undefined;
  let link: SelfLink | undefined;
  own({ [Symbol.dispose]: () => link?.close("the peers plugin has stopped") });
  // Created on first use, because the identity plugin may start after this provider.
  const toSelf = (): SelfLink =>
    link ??= selfLink(
      {
        host,
        self: [...kernel.live(identity)][0]!.self,
        capabilities: {
          ...defaultCapabilities,
          reliabilities: ["best-effort", "high", "guaranteed"],
        },
        profiles: [...kernel.live(settings)][0]!.profiles,
      },
      handlers,
      (from, payload) => onAck?.(from, payload),
    );
  return {
    link: (id, use) =>
      basic.link(id, use === "stream" ? "spread" : use) ?? (isSelf(id) ? toSelf() : undefined),
    connect: (target, options) =>
      isSelf(target) ? Promise.resolve(basic.link(target) ?? toSelf()) : basic.connect(
        target,
        options?.use === "stream" ? { ...options, use: "spread" } : options,
      ),
    handle(type, handler) {
      const undo = new DisposableStack();
      undo.use(basic.handle(type, handler));
      handlers.set(type, handler);
      undo.defer(() => void handlers.delete(type));
      return undo;
    },
    acks(handler) {
      const undo = new DisposableStack();
      undo.use(basic.acks(handler));
      onAck = handler;
      undo.defer(() => onAck = undefined);
      return undo;
    },
  };
}

function interfaces(): readonly LocalAddress[] {
  try {
    return Deno.networkInterfaces();
  } catch {
    return []; // Without the permission, a wildcard address is reported as loopback.
  }
}
