/** Deprecated names of the delivery protocol. */
import {
  ReceiveChannel,
  SendChannel,
  type SendChannelHandler,
  type SendChannelOptions,
  type SenderChannels,
} from "./delivery.ts";

/**
 * The receiving side of one channel.
 * @deprecated Use {@linkcode ReceiveChannel}.
 */
export const ReceiveLane: typeof ReceiveChannel = ReceiveChannel;

/**
 * The receiving side of one channel.
 * @deprecated Use {@linkcode ReceiveChannel}.
 */
export type ReceiveLane = ReceiveChannel;

/**
 * The sending side of one channel.
 * @deprecated Use {@linkcode SendChannel}.
 */
export const SendLane: typeof SendChannel = SendChannel;

/**
 * The sending side of one channel.
 * @deprecated Use {@linkcode SendChannel}.
 */
export type SendLane<T> = SendChannel<T>;

/**
 * Receives the outcome of each message.
 * @deprecated Use {@linkcode SendChannelHandler}.
 */
export type SendLaneHandler<T> = SendChannelHandler<T>;

/**
 * The limits and timeouts of a channel.
 * @deprecated Use {@linkcode SendChannelOptions}.
 */
export type SendLaneOptions = SendChannelOptions;

/**
 * The channels of one sender in one epoch.
 * @deprecated Use {@linkcode SenderChannels}.
 */
export interface SenderLanes extends Omit<SenderChannels, "channels"> {
  /** The channels, indexed by lane number. */
  readonly lanes: (ReceiveChannel | undefined)[];
}
