/**
 * SWIM membership with Lifeguard, as a pure state machine that speaks memberlist's wire protocol.
 * @module
 */
export type {
  SwimCounters,
  SwimDelegate,
  SwimEvent,
  SwimHandler,
  SwimOptions,
  SwimSelf,
  SwimStream,
} from "./context.ts";
export type { MemberState, SwimMember } from "./table.ts";
export type { Versions } from "./wire/messages.ts";
export { type Swim, SwimMachine } from "./machine.ts";
export { TransmitQueue } from "./transmit_queue.ts";
export {
  pushPullMs,
  retransmitLimit,
  suspicionMaxMs,
  suspicionMinMs,
  type SwimConfig,
  swimPresets,
} from "./config.ts";
export { type MemberRecord, MemberRecordPool } from "./member_records.ts";
export { formatAddress, parseIp } from "./address.ts";
export { type GossipCipher, GossipKeyring, maxKeys } from "./wire/envelope.ts";
export type { MsgpackWriter } from "./wire/msgpack.ts";
export { foreignKey } from "./wire/stream_reader.ts";
