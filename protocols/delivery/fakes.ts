/** A sending channel for tests, which records what became of its messages. */
import { SendChannel, type SendChannelOptions } from "./delivery.ts";

/** A channel of texts, and what became of them. */
export function channelOf(options: Partial<SendChannelOptions> = {}) {
  const log: string[] = [];
  const channel = new SendChannel<string>({
    first: 10,
    retries: 3,
    maxMessages: 4,
    maxBytes: 100,
    minRetryMs: 200,
    maxRetryMs: 10_000,
    cautious: false,
    sentBefore: 10,
    random: () => 0,
    ...options,
  }, {
    acknowledged: (item) => void log.push(`+${item}`),
    gaveUp: (item, reason) => void log.push(`-${item} ${reason}`),
  });
  const sent = (nowMs: number): string[] => {
    const items: string[] = [];
    if (channel.announceDue && channel.size > 0) channel.announced(nowMs);
    for (let item = channel.poll(nowMs); item !== undefined; item = channel.poll(nowMs)) {
      items.push(`${item}@${channel.sequence}${channel.redelivered ? "!" : ""}`);
    }
    return items;
  };
  return { channel, log, sent };
}
