/**
 * Lets a member that cannot reach the Raft leader send its requests through another member.
 *
 * The origin signs each request. The leader checks the signature and its own policy, and serves the
 * request as a call of the origin, so the forwarder can neither act for another node nor lend it
 * rights. A request takes at most two hops, and only full nodes take part.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import type { Principal } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  CallError,
  type CallOptions,
  type Client,
  codeOf,
  type Host,
  type Identity,
  isServiceError,
  type Messenger,
  parseValue,
  type Policy,
  serviceError,
  textOf,
} from "../../../../core/mod.ts";
import type { coordinationHandlers } from "./handlers.ts";
import type { Member } from "./member.ts";
import { coordinationService } from "./service.ts";

const firstHop = "consensus.message/coordination/forward";
const secondHop = "consensus.message/coordination/forwarded";
const purpose = "mycnet forwarded request 1";
/** How far the time in a request may be from the leader's clock, in ms. This bounds replays. */
const maxAgeMs = 30_000;
/** How long a forwarder waits for the leader, in ms. */
const leaderMs = 3500;
/** The largest table that is listed through a forwarder, in bytes. */
const maxListBytes = 8 << 20;

const methods = ["open", "renew", "close", "commit", "read", "list", "status", "join"] as const;
type Method = typeof methods[number];
const bytes = z.custom<Uint8Array>((it) => it instanceof Uint8Array);
const envelopeSchema = z.tuple([bytes, bytes, z.array(bytes).max(8)]);
const requestSchema = z.object({
  purpose: z.literal(purpose),
  cluster: z.string(),
  origin: z.string(),
  sentAt: z.number(),
  method: z.enum(methods),
  input: z.unknown(),
});
/** The leader to ask in place of the node that answers, or the method's result. */
const answerSchema = z.union([
  z.object({ leader: z.string().nullable() }),
  z.object({ value: z.unknown().optional() }),
]);
type Answer = z.infer<typeof answerSchema>;

/** Options of a call to the group. With `via`, that member forwards it to the leader. */
export type GroupCallOptions = CallOptions & { readonly via?: string };

/** The dependencies of {@linkcode Forwarding}. */
export interface ForwardingSetup {
  readonly host: Host;
  readonly identity: Identity;
  readonly policy: Policy;
  readonly messenger: Messenger;
  readonly handlers: ReturnType<typeof coordinationHandlers>;
  member(): Member | undefined;
  /** Whether a node answers on a link. */
  hears(node: string): boolean;
}

/** Sends, forwards and serves forwarded requests on one full node. */
export class Forwarding implements Disposable {
  readonly #setup: ForwardingSetup;
  readonly #owned = new DisposableStack();

  constructor(setup: ForwardingSetup) {
    this.#setup = setup;
    for (const name of [firstHop, secondHop]) {
      this.#owned.use(setup.messenger.handle(
        name,
        (envelope, { from, signal }) => this.#receive(envelope, from, name === firstHop, signal),
      ));
    }
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  /** The other members of this node's group that it can reach. */
  reachableMembers(): string[] {
    const { member, hears, identity } = this.#setup;
    const members = member()?.raft.membership.members ?? [];
    return members.map(({ node }) => node).filter((it) => it !== identity.self.id && hears(it));
  }

  /** Calls the leader through the member `via`. It fails as a direct call does. */
  async call(method: Method, input: unknown, options: GroupCallOptions): Promise<unknown> {
    const { host, identity, messenger } = this.#setup;
    const { via, timeout, signal, priority = "high" } = options;
    const { cluster, id: origin } = identity.self;
    const body = encode({ purpose, cluster, origin, sentAt: host.wallTime(), method, input });
    const { signature, chain } = identity.sign(body);
    const envelope = encode([body, signature, chain]);
    const reply = await messenger.request(via!, firstHop, envelope, { timeout, signal, priority })
      .catch((cause) => {
        if (codeOf(cause) === "permission_denied") throw cause;
        throw new CallError("unavailable", `forwarding through "${via}" failed: ${textOf(cause)}`);
      });
    const answer = answerSchema.parse(decode(reply));
    if (!("leader" in answer)) return answer.value;
    throw serviceError(coordinationService, "not_leading", { leader: answer.leader ?? undefined });
  }

  async #receive(
    envelope: Uint8Array,
    from: Principal,
    isFirstHop: boolean,
    signal: AbortSignal,
  ): Promise<Uint8Array> {
    const { messenger, hears } = this.#setup;
    if (from.type !== "sclerotia") {
      throw new CallError("permission_denied", "only full nodes may forward requests");
    }
    const member = this.#setup.member();
    if (member?.raft.role === "leader") return encode(await this.#serve(envelope));
    const leader = member?.leader;
    if (!isFirstHop || leader === undefined || !hears(leader)) return encode({ leader: null });
    const options = { timeout: leaderMs, priority: "high", signal } as const;
    return await messenger.request(leader, secondHop, envelope, options);
  }

  /** Checks a request as the service layer checks a call of its origin, and runs it. */
  async #serve(envelope: Uint8Array): Promise<Answer> {
    const { host, identity, policy, handlers } = this.#setup;
    const [body, signature, chain] = envelopeSchema.parse(decode(envelope));
    const verdict = identity.verify(body, { signature, chain });
    if (!verdict.ok) throw new CallError("unauthenticated", verdict.reason);
    const { cluster, origin, sentAt, method, input } = requestSchema.parse(decode(body));
    if (cluster !== identity.self.cluster || Math.abs(host.wallTime() - sentAt) > maxAgeMs) {
      throw new CallError(
        "unauthenticated",
        "the request is too old or belongs to another cluster",
      );
    }
    // Without certificates, the claimed origin is trusted.
    const signer: Principal = verdict.principal ?? { cluster, id: origin, type: "sclerotia" };
    const caller = { ...signer, tags: verdict.tags ?? {} };
    const { name } = coordinationService;
    const reason = caller.type === "sclerotia"
      ? policy.refusal(caller, "call", name)
      : "only requests from full nodes can be forwarded";
    if (reason !== undefined) {
      policy.refused(caller, "call", name, reason);
      throw new CallError("permission_denied", reason);
    }
    const checked = await parseValue(coordinationService.methods[method].input, input);
    if (checked.issues) throw new CallError("invalid_argument", `${method}: invalid input`);
    try {
      const result = handlers[method](checked.value as never, { caller } as never);
      return {
        value: await (method === "list" ? collect(result as AsyncIterable<unknown>) : result),
      };
    } catch (error) {
      if (!isServiceError(coordinationService, error)) throw error;
      return { leader: this.#setup.member()?.leader ?? null };
    }
  }
}

async function collect(stream: AsyncIterable<unknown>): Promise<unknown[]> {
  const pieces: unknown[] = [];
  let size = 0;
  for await (const piece of stream) {
    size += encode(piece).length;
    if (size > maxListBytes) throw new CallError("too_large", "the table is too large to forward");
    pieces.push(piece);
  }
  return pieces;
}

/** A client of the group that forwards the calls whose options have `via`. */
export function withForwarding(
  direct: Client<typeof coordinationService>,
  forwarding: () => Forwarding,
): Client<typeof coordinationService> {
  async function* list(input: unknown, options: GroupCallOptions): AsyncGenerator<unknown> {
    yield* await forwarding().call("list", input, options) as unknown[];
  }
  const routed = methods.map((method) => [method, (input: never, options: GroupCallOptions) => {
    if (options.via === undefined) return direct[method](input, options);
    return method === "list" ? list(input, options) : forwarding().call(method, input, options);
  }]);
  return { ...direct, ...Object.fromEntries(routed) };
}
