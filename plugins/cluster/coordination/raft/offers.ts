/** Follows which nodes offer the Raft group's service in the directory. */
import {
  type Host,
  type ServiceRecord,
  type Services,
  sporeChanged,
} from "../../../../core/mod.ts";
import { coordinationService } from "./service.ts";

/** True if a node's record offers the group's service. */
export function offersGroup(record: ServiceRecord): boolean {
  return record.services.some(({ name }) => name === coordinationService.name);
}

/** Calls `onOffer` for each node in the directory, and then for each change of a record, until disposed. */
export function followOffers(
  host: Host,
  services: Services,
  onOffer: (node: string, offers: boolean) => void,
): Disposable {
  const tell = (record: ServiceRecord) => onOffer(record.node, offersGroup(record));
  services.records().forEach(tell);
  return host.on(sporeChanged, ({ held, gone }) => {
    if (held.spore.kind === "services" && !gone) tell(held.value as ServiceRecord);
  });
}
