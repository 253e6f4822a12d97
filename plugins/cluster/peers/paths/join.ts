/**
 * Opens a path channel to a linked peer.
 *
 * The acceptor takes every connection for a link, and sends its hello. The dialler checks that
 * hello, and only then reveals a link's token in `join`.
 */
import { joinBytes } from "@mycnet/protocols/bytes";
import { headerBytes, messageTypes, readHeader } from "@mycnet/protocols/frame";
import { decodeHello, type Hello } from "@mycnet/protocols/negotiation";
import { orAborted, parseAddress, transportsFor, withTimeout } from "../../../../core/mod.ts";
import { mismatch } from "./admission.ts";
import { SwitchableConnection } from "./switchable_connection.ts";
import { Channel } from "./channel.ts";
import type { PathsContext } from "./context.ts";
import type { LinkGroup, ResumableLink } from "./group.ts";

const maxHelloBytes = 128 * 1024;

/** Dials `address`, and adds the channel to the group. The caller must set its `events`. */
export function openChannel(
  context: PathsContext,
  group: LinkGroup,
  address: string,
  signal: AbortSignal,
): Promise<Channel> {
  const { host, timeoutMs } = context;
  return withTimeout({ host, ms: timeoutMs, what: address, signal }, async (signal) => {
    const parsed = parseAddress(address);
    const [transport] = transportsFor(parsed, context.transports());
    if (transport === undefined) throw new Error(`no transport is running for ${address}`);
    let connection = await transport.dial(parsed.target, { signal, timeoutMs });
    for (const fault of context.faults()) connection = fault.connection(connection);
    const carrier = new SwitchableConnection(connection);
    try {
      const hello = await orAborted(readHello(carrier), signal);
      const { token } = admit(context, group, hello, carrier);
      const joined = Promise.withResolvers<number>();
      const channel = new Channel(carrier, {
        message(message): void {
          if (message.type === "joined") joined.resolve(message.ackBytes);
          else if (message.type === "refuse") channel.close(message.reason);
        },
        closed: (reason) => joined.reject(new Error(reason)),
      });
      const proofs = context.proofs();
      channel.send({ type: "join", token, ackBytes: group.wantedAckBytes, proofs });
      const ackBytes = await orAborted(joined.promise, signal);
      signal.throwIfAborted();
      if (!channel.open) throw new Error("the peer closed the connection");
      group.joined(channel, ackBytes);
      channel.events = { message: () => {}, closed: () => group.left(channel, false) };
      return channel;
    } catch (error) {
      carrier.discard();
      throw error;
    }
  });
}

/** Returns a link that the connection may serve, or throws the reason why there is none. */
function admit(
  context: PathsContext,
  group: LinkGroup,
  { node, proofs }: Hello,
  { connection }: SwitchableConnection,
): ResumableLink {
  const member = [...group.links.values()].find((it) => it.connection.resumable);
  if (member === undefined) throw new Error("the links to the peer have closed");
  const { peer } = member.link;
  const same = node.cluster === peer.cluster && node.id === peer.id &&
    node.generation === peer.generation;
  const reason = same
    ? mismatch(member.connection, connection) ?? context.refusal(peer, proofs, connection)
    : "another node or incarnation answered";
  if (reason !== undefined) throw new Error(reason);
  return member;
}

function readHello(carrier: SwitchableConnection): Promise<Hello> {
  const { promise, resolve, reject } = Promise.withResolvers<Hello>();
  let bytes: Uint8Array = new Uint8Array(0);
  const parse = (): void => {
    if (bytes.length < headerBytes) return;
    const { type, size } = readHeader(bytes);
    if (type !== messageTypes["link.hello"] || size > maxHelloBytes) {
      throw new Error("the peer did not send a hello");
    }
    if (bytes.length < headerBytes + size) return;
    const hello = decodeHello(bytes.subarray(headerBytes, headerBytes + size));
    if (!hello.ok) throw new Error(hello.message);
    resolve(hello.value);
  };
  carrier.open({
    data(more): void {
      bytes = joinBytes([bytes, more]);
      try {
        parse();
      } catch (error) {
        reject(error);
      }
    },
    closed: (error) => reject(error ?? new Error("the peer closed the connection")),
  });
  return promise;
}
