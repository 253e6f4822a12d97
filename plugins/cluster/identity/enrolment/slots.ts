/** How an enrolment plugin connects to the `invitations` and `certificates` plugins. */
import type { EnrolRequest } from "@mycnet/protocols/joining";
import { type IssuedCertificate, type Slot, slot } from "../../../../core/mod.ts";

export { enrolmentTag } from "../../../shared/certificates/enrolled.ts";

/** Answers the enrolment requests of one method. */
export interface Enroller {
  readonly method: string;
  /**
   * Checks the credential and issues the certificate.
   * @param from the `host:port` that the request came from.
   * @throws `permission_denied` for a denial; any other code tells the workload to try again.
   */
  enrol(request: EnrolRequest, from: string): Promise<IssuedCertificate>;
}

/** The enrollers to which the `invitations` plugin passes requests. */
export const enrollers: Slot<Enroller> = slot("invitations.enrollers");

/** An issuer's record of the certificates that have the {@linkcode enrolmentTag}. */
export interface EnrolmentRecord {
  /** Lists the ids of their nodes. */
  enrolled(): readonly string[];
  /** Deletes what is recorded of such a node. */
  forget(id: string): void;
}

/** Where the `certificates` plugin offers its record. */
export const enrolmentRecords: Slot<EnrolmentRecord> = slot("certificates.enrolment_records");
