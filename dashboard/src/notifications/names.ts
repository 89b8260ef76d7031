import type { ChannelKind, Topic } from "../api/types";

export const KIND_NAMES: Record<ChannelKind, string> = {
  email: "E-mail",
  slack: "Slack",
  discord: "Discord",
  webhook: "Webhook",
};

export const TOPIC_NAMES: Record<Topic, string> = {
  "deploy-failed": "Deploy failed",
  "app-crashing": "App crashing",
  "schedule-failed": "Scheduled job failed",
  "certificate-ending": "Certificate ending",
  "disk-filling": "Disk filling",
  "no-backup": "No recent backup",
  "host-down": "Host down",
  "database-down": "Database down",
};
