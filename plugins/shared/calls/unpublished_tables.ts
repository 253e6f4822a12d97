/**
 * A public gateway reaches a table only with an `authorize` function. Anyone could otherwise
 * overwrite any record, where a session's handlers guard its rules.
 */
import type { Failure, ServiceDescription, Services } from "../../../core/mod.ts";

/** Returns true for a table that none of its hosts has an `authorize` function for. */
export function isUnpublishedTable(services: Services, service: ServiceDescription): boolean {
  if (service.authorizes || service.methods.every((it) => it.stateVersion === undefined)) {
    return false;
  }
  const versions = services.records().flatMap((it) => it.services);
  return !versions.some((it) => it.name === service.name && it.authorizes);
}

/** Returns the refusal of a gateway's request for such a table. */
export function unpublishedTable(name: string): Failure {
  return {
    code: "permission_denied",
    message: `the table "${name}" has no \`authorize\` function, so gateways cannot reach it`,
    mayHaveRun: false,
    remedy: "Pass one to node.host, or serve the table's records through a service.",
  };
}
