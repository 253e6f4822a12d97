/** The TLS configuration shared by dialling and listening. */
import { joinProtocol } from "@mycnet/protocols/joining/token";
import type { SecureContext } from "node:tls";
import type { X509Certificate } from "node:crypto";
import { type Credentials, MycnetError, textOf } from "../../../core/mod.ts";
import { parsePem } from "../../shared/certificates/credentials.ts";
import { nodeTls } from "../../shared/node/builtins.ts";

/** The name of our protocol in TLS (ALPN, RFC 7301). */
export const protocolName = "mycnet";
/** The ALPN protocols of a listener: links and joins. */
export const protocolNames: readonly string[] = [protocolName, joinProtocol];

/** The allowed TLS versions and cipher suites. */
export interface TlsPolicy {
  readonly minProtocolVersion: "TLSv1.2" | "TLSv1.3";
  /** OpenSSL's names; undefined for any. */
  readonly cipherSuites?: readonly string[] | undefined;
}

/** Credentials prepared for node:tls. */
export interface TlsContext {
  /** The node:tls options for dialling, listening and `setSecureContext`. */
  readonly options: {
    readonly cert: string;
    readonly key: string;
    readonly ca: string;
    readonly minVersion: TlsPolicy["minProtocolVersion"];
    readonly ciphers?: string;
  };
  /** Made once, shared by all dials. */
  readonly secure: SecureContext;
  readonly authorities: readonly X509Certificate[];
}

/** Prepares credentials. @throws {MycnetError} `config_invalid` if TLS rejects them. */
export function makeContext(credentials: Credentials, policy: TlsPolicy): TlsContext {
  const options = {
    cert: credentials.certificate,
    key: credentials.privateKey,
    ca: credentials.authorities,
    minVersion: policy.minProtocolVersion,
    ...(policy.cipherSuites === undefined ? {} : { ciphers: policy.cipherSuites.join(":") }),
  };
  const authorities = parsePem(credentials.authorities, "the cluster's CA certificates");
  try {
    return { options, secure: nodeTls().createSecureContext(options), authorities };
  } catch (error) {
    throw new MycnetError(
      "config_invalid",
      `invalid TLS configuration: ${textOf(error)}. Check cipherSuites and minProtocolVersion`,
      { cause: error },
    );
  }
}
