/** The configuration of the public gateway. */
import { z } from "zod";
import { isToken } from "../../../shared/http/token_files.ts";
import {
  bindField,
  duration,
  isLoopback,
  parseHostPort,
  requiredDuration,
} from "../../../../core/mod.ts";
import { covers } from "../../../shared/calls/closed_names.ts";
import { isClientKey } from "../../../shared/calls/gateway_client.ts";
import { recheckLimits } from "../../../shared/calls/recheck.ts";
import { limitsConfig } from "../http/limits.ts";

const names = z.array(
  z.string()
    .regex(/^[a-zA-Z][\w.-]*(\/[^/\s*]+)?$/, 'must be "service" or "service/method"')
    .refine((it) => !it.startsWith("mycnet."), "internal mycnet.* services cannot be made public"),
).max(1000);

/**
 * True for an Origin as browsers send it: scheme, host, and the port unless it is the default. Apps
 * and browser extensions have schemes of their own, such as `capacitor://localhost`.
 */
function isOrigin(text: string): boolean {
  if (/^https?:/.test(text)) return URL.parse(text)?.origin === text;
  return /^(?!(file|ftp|wss?):)[a-z][a-z\d+.-]*:\/\/[\w.-]+(:\d+)?$/.test(text);
}

/** True for a URL from which keys cannot be altered in transit. */
function isSafeUrl(text: string): boolean {
  const url = URL.parse(text);
  return url?.protocol === "https:" || (url?.protocol === "http:" && isLoopback(url.hostname));
}

const hashRule =
  'must be "sha256:" followed by 64 lowercase hex digits, as printed by `mycnet gateway-token`';
const tokenHash = z.string().regex(/^sha256:[0-9a-f]{64}$/, hashRule);

const token = z.strictObject({
  token: z.string().refine(isToken, "must be 16 to 512 letters, digits and -._~+/=").optional()
    .describe("The bearer token. Prefer tokenPath."),
  tokenPath: z.string().optional()
    .describe(
      "Path of a file with the token, reloaded when it changes. If the file is missing, a " +
        "token is generated for this machine.",
    ),
  tokenHash: z.union([tokenHash, z.array(tokenHash).min(1).max(8)], hashRule).optional()
    .describe(
      "The token's hash from `mycnet gateway-token`, safe to commit. Use a list during rotation.",
    ),
  services: names.optional().describe(
    "The public services that these credentials may call. Default: all.",
  ),
}).refine(
  (it) => [it.token, it.tokenPath, it.tokenHash].filter((it) => it !== undefined).length === 1,
  {
    message: "set exactly one of token, tokenPath and tokenHash",
  },
);

const jwt = z.strictObject({
  issuer: z.string().min(1).describe("The required `iss` claim of a token."),
  audience: z.string().min(1).describe("The audience that a token's `aud` claim must include."),
  jwksUrl: z.string().refine(isSafeUrl, "must be an https: URL, or an http: URL on loopback")
    .optional()
    .describe("The URL of the issuer's JSON Web Key Set."),
  keys: z.array(z.looseObject({ kty: z.enum(["RSA", "EC", "OKP"]) })).min(1).optional()
    .describe("The issuer's public keys as JWKs, as an alternative to jwksUrl."),
  claims: z.array(z.string().min(1)).max(16).default([])
    .describe("The claims that `authorize` and handlers get with the client."),
  services: names.optional().describe(
    "The public services that these credentials may call. Default: all.",
  ),
}).refine((it) => (it.jwksUrl === undefined) !== (it.keys === undefined), {
  message: "set exactly one of jwksUrl and keys",
});

/** The configuration schema. */
export const config = z.strictObject({
  bindAddress: bindField().default("127.0.0.1:8080")
    .describe("The address to listen on. Port 0 picks a free port."),
  listen: z.boolean().default(true).describe(
    "Open the port. Set it to false if your own server listens on bindAddress, and passes " +
      "requests to the gateway's `fetch`.",
  ),
  basePath: z.string().regex(/^(\/|(\/[\w~-][\w.~-]*)+)$/, 'must be a path such as "/api", or "/"')
    .default("/api")
    .describe("The path under which your application passes requests to the gateway's `fetch`."),
  tls: z.strictObject({
    certPath: z.string().describe("Path of the certificate and its chain (PEM)."),
    keyPath: z.string().describe("Path of the certificate's private key (PEM)."),
  }).optional().describe("Serve HTTPS. Renewed files are reloaded within seconds."),
  insecure: z.boolean().default(false)
    .describe(
      "Allow plain HTTP on a non-loopback address, for example behind a TLS-terminating proxy.",
    ),
  allowedHosts: z.array(z.string().max(253)).max(32).default([])
    .describe("Host header values accepted in addition to localhost when tls is not set."),
  proxies: z.int().min(0).max(8).default(0)
    .describe("Number of trusted proxies that append to X-Forwarded-For. 0 ignores the header."),
  origins: z.array(
    z.string().refine(
      isOrigin,
      "must be an origin such as https://shop.example or capacitor://localhost",
    ),
  )
    .max(1000).default([])
    .describe(
      "Origins allowed to call from browsers (CORS), such as https://shop.example. No wildcards.",
    ),
  credentials: z.boolean().default(false).describe(
    "Let pages of the listed origins send cookies (Access-Control-Allow-Credentials), and " +
      "refuse all requests that other pages cause.",
  ),
  services: names.default([]).describe(
    'The services to expose, each as "service" or "service/method".',
  ),
  anonymous: names.default([]).describe(
    "The public services and methods that can be called without credentials. Those of a service " +
      "need no `authorize` function.",
  ),
  // Not filled in, because an upgrade closes nothing where it is set.
  requireAuthorize: z.boolean().optional().meta({ default: true }).describe(
    "Refuse requests for what has no `authorize` function, except a service's anonymous methods.",
  ),
  recheckInterval: z.union([requiredDuration(recheckLimits), z.literal(false)]).prefault("30s")
    .describe(
      "The time within which an open stream ends once its authenticator or `authorize` refuses " +
        "it; false for never.",
    ),
  tokens: z.record(z.string().min(1).max(64), token).default({})
    .describe("Bearer tokens, by client name."),
  jwt: jwt.optional().describe(
    "Accept JSON Web Tokens from an issuer. Tokens must have `sub` and `exp` claims.",
  ),
  metadata: z.array(
    z.string().refine((it) => !isClientKey(it), "is reserved for the gateway"),
  ).max(32).default([]).describe("Metadata keys that clients may set."),
  webSocket: z.lazy(() =>
    z.union([
      z.literal(false),
      z.strictObject({
        headers: z.array(
          z.string().regex(/^[\w-]+$/, "must be the name of a header").refine(
            (it) => !/^(cookie|host|origin|referer|forwarded|x-forwarded-.*|sec-.*)$/i.test(it),
            "is set by browsers or proxies, so a client must not choose it",
          ),
        ).max(32).default([]).describe(
          "Further headers that clients may send over a WebSocket, such as x-api-key. A proxy " +
            "cannot check or remove them.",
        ),
      }),
    ])
  ).default({ headers: [] })
    .describe("Carry a client's streams over one WebSocket; false for server-sent events only."),
  rate: z.strictObject({
    perSecond: z.number().positive().describe("Sustained rate, in requests per second."),
    burst: z.number().min(1).optional().describe(
      "Maximum burst, in requests. Default: one second's worth.",
    ),
  }).default({ perSecond: 1000 }).describe("The rate limit for each client."),
  maxConnections: z.union([z.int().min(1), z.literal(false)]).optional()
    .describe(
      "Maximum open connections; false for no limit. Default: 16384 with tls, otherwise no " +
        "limit (left to the proxy).",
    ),
  maxTimeout: duration("60s").describe("Maximum timeout that a client may request for a call."),
  ...limitsConfig,
  drainTimeout: requiredDuration().optional().describe(
    "How long to wait for in-flight calls when the gateway stops. Default: services.drainTimeout.",
  ),
}).superRefine(
  ({ bindAddress, listen, maxConnections, tls, insecure, services, anonymous }, context) => {
    const refuse = (message: string, ...path: (string | number)[]) =>
      context.addIssue({ code: "custom", path, message });
    for (const [at, name] of anonymous.entries()) {
      const [service, method] = name.split("/");
      if (covers(services, service, method)) continue;
      refuse(`${name} is not public; also list it under services`, "anonymous", at);
    }
    for (const [name, value] of Object.entries({ tls, maxConnections })) {
      if (!listen && value) {
        refuse("has no effect with listen: false; leave it to your server", name);
      }
    }
    if (tls !== undefined || insecure || isLoopback(parseHostPort(bindAddress).host)) return;
    refuse(
      `${bindAddress} is not a loopback address; configure tls, or set insecure behind a ` +
        "TLS-terminating proxy",
      "bindAddress",
    );
  },
);

/** The validated configuration. */
export type Config = z.output<typeof config>;
