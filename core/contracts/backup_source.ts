/** Where a check of new code finds its backup. */
import type { BackupBytes } from "./backups.ts";

/** A path, an `s3://` URL, or a function that returns a backup's bytes each time it is called. */
export type BackupSource = string | (() => BackupBytes | Promise<BackupBytes>);
