/**
 * The link handshake: hello messages, link profiles and their negotiation.
 * @module
 */
export {
  type AnnouncedLimits,
  defaultCapabilities,
  type Hello,
  type LinkCapabilities,
  minProtocolVersion,
  offersExtension,
  profileExtensions,
  protocolVersion,
} from "./hello.ts";
export { decodeHello, encodeHello, helloLimits, isHostPort } from "./hello_codec.ts";
export {
  commonCompressions,
  commonVersion,
  negotiate,
  type Negotiation,
  transcriptBytes,
  versionText,
} from "./negotiate.ts";
export {
  type AdaptationMode,
  type AdaptationStrategy,
  type AdaptedProfile,
  type CompressionLevel,
  compressionLevels,
  defaultProfile,
  type EncryptionLevel,
  encryptionLevels,
  type NegotiatedProfile,
  overrideFor,
  type PairName,
  pairName,
  type Profile,
  type ProfileInForce,
  type ProfileOverride,
  type ProfileOverrides,
  profileTable,
  type ReliabilityLevel,
  reliabilityLevels,
  type ValidationLevel,
  validationLevels,
} from "./profiles.ts";
