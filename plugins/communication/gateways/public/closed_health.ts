/** Reports the published names that the gateway refuses for the lack of an `authorize` function. */
import type { HealthReport, ServiceDescription, Services } from "../../../../core/mod.ts";
import { covers, isClosed, type Publication } from "../../../shared/calls/closed_names.ts";

const maxNamed = 10;

/** Returns the published services of which no running server has an `authorize` function. */
function withoutAuthorize(
  services: Services,
  publication: Publication,
): ServiceDescription[] {
  const suspects = services.list().filter(({ service }) =>
    !service.authorizes && covers(publication.services, service.name)
  );
  if (suspects.length === 0) return [];
  const records = services.records();
  const isAuthorizedOn = (nodes: readonly string[], name: string): boolean =>
    records.filter((it) => nodes.includes(it.node))
      .some((record) => record.services.some((it) => it.name === name && it.authorizes));
  return suspects.filter(({ service, nodes }) => !isAuthorizedOn(nodes, service.name))
    .map((it) => it.service);
}

/** Names what is closed. The deploy that brings the functions must not be held up. */
export function closedHealth(services: Services, publication: Publication): HealthReport {
  const closed = withoutAuthorize(services, publication).filter((it) => isClosed(publication, it));
  if (closed.length === 0) return { status: "healthy" };
  const names = closed.slice(0, maxNamed).map((it) => `"${it.name}"`).join(", ");
  const others = closed.length > maxNamed ? ` and ${closed.length - maxNamed} more` : "";
  const reason = `the gateway refuses requests for ${names}${others}, because no server has an ` +
    "`authorize` function; deploy one, or `authorize: () => true` for what is public";
  return { status: "degraded", reason, allowsDeploy: true };
}
