/** The settings of the `mycnet.backups` plugin. */
import { z } from "zod";
import { boundedInt, duration, nonEmptyString, textOf } from "../../../core/mod.ts";
import { s3Config } from "../../shared/backup/s3/config.ts";
import { isS3Url, parseS3Url } from "../../shared/backup/s3/location.ts";

const defaults = { schedule: "0 3 * * *", keep: 7, maxAge: 26 * 3_600_000 };

const folderField = nonEmptyString().superRefine((folder, context) => {
  try {
    if (isS3Url(folder)) parseS3Url(folder);
  } catch (error) {
    context.addIssue(textOf(error));
  }
});

export const config = z.strictObject({
  folder: folderField.optional().describe(
    "Where scheduled backups go: a folder, created if missing, or s3://bucket/prefix. " +
      "Default: none are taken.",
  ),
  schedule: z.string().default(defaults.schedule).describe("A cron pattern, in UTC."),
  keep: z.union([boundedInt(1), z.literal("all")]).default(defaults.keep).describe(
    'The number of backups kept in the folder. With "all", none is deleted.',
  ),
  maxAge: duration("26h", { minMs: 1000, maxMs: 366 * 86_400_000 })
    .describe("Health is degraded when the last good backup is older."),
  s3: s3Config.prefault({}).describe("How the schedule and the commands reach an S3 bucket."),
}).refine(
  (it) => it.folder || Object.entries(defaults).every(([key, value]) => Object(it)[key] === value),
  { path: ["folder"], message: "is required for scheduled backups" },
);

export type BackupsConfig = z.output<typeof config>;
