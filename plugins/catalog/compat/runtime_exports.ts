/** Deprecated exports of `@mycnet/runtime`. Most have moved to `@mycnet/runtime/plugin`. */
import {
  type Capability,
  type Leadership,
  type MinimalServices,
  type Minimum,
  type Plugin,
  type Services,
  services,
} from "../../../core/mod.ts";
// @ts-types="./opaque.d.ts"
import builtInServices from "../../communication/services/plugin.ts";

export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Bulk,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  bulk,
} from "../../../core/contracts/bulk.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Messenger,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  messenger,
} from "../../../core/contracts/messenger.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  announcedGossip,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Exchange,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type ExchangeHandlers,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type GossipAddress,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type IncomingExchange,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type IncomingHandlers,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  linkDown,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  linkRefused,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  linkUp,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type LinkUse,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type MemberStates,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  memberStates,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type MessageHandler,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  peerDown,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type PeerHint,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type PeerLink,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Peers,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  peers,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  peerUp,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  sequencedMessages,
} from "../../../core/contracts/peers.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type AnySchema,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Balancer,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  callRetried,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Candidate,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type ClientMethod,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type HandlerContext,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type HandlerResult,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type InputFunction,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type MethodBase,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type MethodDescription,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type MethodResult,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Selection,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type ServiceDescription,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type ServiceParts,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type ServiceRecord,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Services,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  services,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type UploadItems,
} from "../../../core/contracts/services.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Databases,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  databases,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type OpenedDatabase,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SqlDatabase,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SqlRow,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SqlStatement,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SqlValue,
} from "../../../core/contracts/store.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type HealthSource,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  healthSources,
} from "../../../core/contracts/telemetry.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Timer,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type Topic,
} from "../../../core/kernel/host.ts";
export {
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type JsonSchema,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SchemaIssue,
  /** @deprecated Import it from `@mycnet/runtime/plugin`. */
  type SchemaResult,
} from "../../../core/kernel/schema.ts";
export type {
  /** @deprecated Import it from `@mycnet/protocols/negotiation`. */
  ProfileOverrides,
} from "@mycnet/protocols/negotiation";

/**
 * The service layer of a node.
 * @deprecated Use `Services` from `@mycnet/runtime/plugin`.
 */
export type ServiceLayer = Services;

/**
 * The capability token of the service layer.
 * @deprecated Use `services` from `@mycnet/runtime/plugin`.
 */
export const serviceLayer: Capability<Services> & Minimum<MinimalServices> = services;

/**
 * The built-in plugin that provides the service layer.
 * @deprecated Every node runs this plugin. Configure it under `plugins.services`.
 */
export const servicesPlugin: Plugin<Services> = builtInServices;

/** @deprecated Use {@linkcode Leadership}. */
export type Office = Leadership;
