/**
 * The `certificates` plugin: renews this node's certificates and, on a full node, issues
 * certificates to other nodes.
 */
import { z } from "zod";
import {
  adminRoutes,
  databases,
  definePlugin,
  duration,
  type HealthReport,
  healthSources,
  holders,
  identity,
  type Issuer,
  issuer,
  live,
  liveConfig,
  messenger,
  metricFamilies,
  peers,
  type Plugin,
  SerialQueue,
  services,
  settings,
} from "../../../../core/mod.ts";
import { lazyModule } from "../../../shared/node/lazy_module.ts";
import { renewalChecks } from "../../../shared/certificates/renewed.ts";
import { checkDatabaseFormat } from "../../../shared/storage/formats.ts";
import { clusterPaths, nodePaths } from "../../../shared/storage/state_files.ts";
import { enrolmentRecords } from "../enrolment/slots.ts";
import { usualNodeLife } from "../intermediate.ts";
import { expiryMetric } from "./expiry_metric.ts";
import { issuedGrants } from "./grants.ts";
import { NodeIssuer } from "./issuer.ts";
import { LinkProofs } from "./link_proofs.ts";
import { type NetworkCertificates, reportOf } from "./report.ts";
import { answerRenewal, type Renewal, Renewer } from "./renewal.ts";
import type { NoQuery, RouteType } from "../../../shared/http/route_types.ts";

const certificatesPath = "/api/v1/network/certificates";

/** The plugin's admin route. */
export type CertificatesRoute = RouteType<
  `GET ${typeof certificatesPath}`,
  NetworkCertificates,
  NoQuery,
  undefined,
  "certificates"
>;

/** Maximum queued renewal requests. Further ones are refused, and the sender tries another node. */
const maxWaiting = 100;
/** The fraction of a lifetime after which failing renewal degrades health. */
const worryingShare = 0.75;
const life = { minMs: 60_000, maxMs: 36_500 * 86_400_000 };

const config = z.strictObject({
  nodeLife: duration(usualNodeLife, life)
    .describe(
      "Lifetime of the certificates that this node issues to sclerotia and rhizomorph nodes.",
    ),
  clientLife: duration("7d", life)
    .describe(
      "Lifetime of the certificates that this node issues to hyphae (client nodes), which run " +
        "on less trusted machines.",
    ),
  renew: z.boolean().default(true).describe(
    "Automatically renew the certificate in the node's folder halfway through its lifetime, " +
      "or after a twentieth of it on a client.",
  ),
});

const soleIssuerModule = lazyModule(() => import("./sole_issuer.ts"));

/** The certificates plugin. It is always present. */
const plugin: Plugin<Issuer> = definePlugin({
  name: "certificates",
  summary:
    "Renews this node's certificate and, on a full node, issues certificates to other nodes.",
  provides: issuer,
  needs: { settings, identity, databases, peers, messenger, services: live(services) },
  config: config.meta({ "x-remote": ["nodeLife", "clientLife", "renew"] }),
  async setup(scope): Promise<Issuer> {
    const { host, own, contribute } = scope;
    const { settings: { stateDir, id }, identity, databases, peers, messenger } = scope.needs;
    const config = liveConfig(scope);
    const issuer = own(
      new NodeIssuer({
        host,
        identity,
        databases,
        paths: nodePaths(stateDir, id),
        root: clusterPaths(stateDir),
        lives: () => config,
      }),
    );
    // An unauthenticated node neither renews nor issues certificates.
    if (identity.credentials === undefined) return issuer;
    const format = checkDatabaseFormat(databases, "issued.db", host.log);
    contribute(healthSources, () => format);
    contribute(enrolmentRecords, issuer);
    contribute(issuedGrants, issuer.grantOf);
    const turns = new SerialQueue(maxWaiting, "nodes are already waiting for certificates");
    own(messenger.handle("certificate.renew", (bytes, context) =>
      turns.take(async () => {
        // The database write blocks the event loop, so let links be served between requests.
        await host.barrier();
        return await answerRenewal(bytes, context, { identity, issuer });
      })));
    const proofs = own(new LinkProofs(host, identity, messenger));
    contribute(renewalChecks, (before, link) => proofs.hasRenewed(before, link));
    const renewer = own(
      new Renewer({ host, identity, issuer, messenger, peers, stateDir, config }),
    );
    const renewals = [renewer.certificate, renewer.authority];
    for (const renewal of renewals) {
      contribute(healthSources, () => renewalReport(renewal, host.wallTime()));
    }
    contribute(metricFamilies, expiryMetric(host, identity, nodePaths(stateDir, id).intermediate));
    if (identity.self.type === "sclerotia") {
      const { SoleIssuer } = await soleIssuerModule();
      const sole = own(new SoleIssuer({ host, issuer, messenger, peers, signal: scope.signal }));
      contribute(holders, sole);
      contribute(healthSources, () => sole.health());
    }
    // Not a `routeGroup`: clients may rely on it answering every method and subpath.
    contribute(adminRoutes, {
      path: certificatesPath,
      operations: [
        {
          method: "GET",
          path: certificatesPath,
          summary: "Shows certificates and their renewal problems.",
          view: "certificates",
        },
      ],
      fetch: () => {
        const chains = [...scope.needs.services].flatMap((it) => [...it.chains().values()]);
        return Response.json(
          {
            certificates: chains.map((it) => reportOf(it)),
            problems: renewals.flatMap(({ what, problem }) =>
              problem === undefined ? [] : { what, problem }
            ),
          } satisfies NetworkCertificates,
        );
      },
    });
    return issuer;
  },
});

export default plugin;

/** Degraded if a certificate is near its expiry and its renewal fails. */
function renewalReport({ span, problem, what }: Renewal, nowMs: number): HealthReport {
  if (span === undefined || problem === undefined || span.until === 0) return { status: "healthy" };
  const worrying = span.from + (span.until - span.from) * worryingShare;
  if (nowMs < worrying) return { status: "healthy" };
  const when = `${nowMs > span.until ? "expired" : "expires"} at ${
    new Date(span.until).toISOString()
  }`;
  return {
    status: "degraded",
    reason: `${what} ${when} and could not be renewed: ${problem}; run \`mycnet certs\` for ` +
      "instructions",
  };
}
