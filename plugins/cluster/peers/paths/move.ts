/** Moves one link to another path. */
import type { MoveCause } from "@mycnet/protocols/resume";
import { onAbort } from "../../../../core/mod.ts";
import { mismatch } from "./admission.ts";
import type { Channel } from "./channel.ts";
import type { LinkGroup, ResumableLink } from "./group.ts";

/**
 * Asks the acceptor to continue a link on a channel's connection. The link keeps using its old
 * carrier until the reply arrives. On failure the channel is closed.
 */
export async function moveLink(
  group: LinkGroup,
  { connection, token }: ResumableLink,
  channel: Channel,
  why: { readonly cause: MoveCause; readonly reason: string },
  signal: AbortSignal,
): Promise<void> {
  const { carrier } = channel;
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  channel.events = {
    message(message): void {
      group.heard(channel, message);
      if (message.type === "refuse") channel.close(message.reason);
      if (message.type !== "attached") return;
      if (!connection.resumable || !connection.stream.complete(message)) {
        connection.destroy();
        return channel.close("the link has closed, or the peer's byte counts are impossible");
      }
      group.left(channel, true);
      connection.attach(carrier, channel.release());
      resolve();
    },
    closed(reason): void {
      group.left(channel, false);
      reject(new Error(reason));
    },
  };
  const refusal = signal.aborted || !channel.open
    ? "the move was cancelled"
    : mismatch(connection, carrier.connection);
  if (refusal !== undefined) {
    reject(new Error(refusal));
    channel.close(refusal);
    return await promise;
  }
  using _cancel = onAbort(signal, () => channel.close("the move was cancelled"));
  connection.moving = true;
  try {
    channel.send({ type: "attach", token, ...why, ...connection.stream.request() });
    await promise;
  } finally {
    connection.moving = false;
  }
}
