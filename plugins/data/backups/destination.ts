/** Where scheduled backups go. */

/** A folder, or a prefix in a bucket. Names are relative to it. */
export interface Destination {
  /** Removes what crashed backups have left. @param isAbandoned tells them from running ones. */
  removeLeftovers(isAbandoned: (name: string) => boolean, signal: AbortSignal): Promise<void>;
  /** Saves a backup whole or not at all, and returns its path or URL. */
  save(name: string, parts: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<string>;
  /** Returns at least the names of this cluster's backups. */
  names(signal: AbortSignal): Promise<string[]>;
  remove(name: string, signal: AbortSignal): Promise<void>;
}
