// Short names for the types that `npm run generate` makes from docs/openapi.json.

import type { components } from "./schema";

export type Schemas = components["schemas"];

export type Action = Schemas["Action"];
export type Activity = Schemas["Activity"];
export type AppHealth = Schemas["AppHealth"];
export type AppLink = Schemas["AppLink"];
export type AppMetrics = Schemas["AppMetrics"];
export type AppSummary = Schemas["AppSummary"];
export type AuditEntry = Schemas["AuditEntry"];
export type AuditKind = Schemas["AuditKind"];
export type Autoscale = Schemas["Autoscale"];
export type BackupCopy = Schemas["BackupCopy"];
export type Build = Schemas["Build"];
export type BuildState = Schemas["BuildState"];
export type Catalogue = Schemas["Catalogue"];
export type ChannelKind = Schemas["ChannelKind"];
export type ClusterReport = Schemas["ClusterReport"];
export type ClusterSetup = Schemas["ClusterSetup"];
export type DatabaseServer = Schemas["DatabaseServer"];
export type Deployment = Schemas["Deployment"];
export type DomainStatus = Schemas["DomainStatus"];
export type FileNotice = Schemas["FileNotice"];
export type Footprint = Schemas["Footprint"];
export type Grant = Schemas["Grant"];
export type HistoryEntry = Schemas["HistoryEntry"];
export type HostMetrics = Schemas["HostMetrics"];
export type HostReport = Schemas["HostReport"];
export type Invitation = Schemas["Invitation"];
export type Job = Schemas["Job"];
export type JobCounts = Schemas["JobCounts"];
export type LimitUsage = Schemas["LimitUsage"];
export type Login = Schemas["Login"];
export type LoginRule = Schemas["LoginRule"];
export type Maintenance = Schemas["Maintenance"];
export type Operation = Schemas["Operation"];
export type OperationState = Schemas["OperationState"];
export type PlannedChange = Schemas["PlannedChange"];
export type PlanRequest = Schemas["PlanRequestRequest"];
export type Preview = Schemas["Preview"];
export type PreviewData = Schemas["PreviewData"];
export type Previews = Schemas["Previews"];
export type PreviewSettings = Schemas["PreviewSettings"];
export type PreviewState = Schemas["PreviewState"];
export type Project = Schemas["Project"];
export type ProjectApp = Schemas["ProjectApp"];
export type ProjectPlan = Schemas["ProjectPlan"];
export type PromotionPlan = Schemas["PromotionPlan"];
export type Release = Schemas["Release"];
export type Repository = Schemas["Repository"];
export type ResourceAttachment = Schemas["ResourceAttachment"];
export type Role = Schemas["Role"];
export type SavedVolume = Schemas["SavedVolume"];
export type Scaling = Schemas["Scaling"];
export type Seed = Schemas["Seed"];
export type SentInvitation = Schemas["SentInvitation"];
export type Sleep = Schemas["Sleep"];
export type Source = Schemas["Source"];
export type StepState = Schemas["StepState"];
export type Team = Schemas["Team"];
export type TeamLimit = Schemas["TeamLimit"];
export type Template = Schemas["Template"];
export type TimelineEntry = Schemas["TimelineEntry"];
export type Token = Schemas["Token"];
export type Topic = Schemas["Topic"];
export type User = Schemas["User"];
export type Variable = Schemas["Variable"];
export type Volume = Schemas["Volume"];
export type VolumeMount = Schemas["VolumeMount"];

export interface Client {
  os: "linux" | "darwin" | "windows";
  arch: "amd64" | "arm64";
  url: string;
}

export interface Session {
  user: User | null;
  has_sso: boolean;
  has_mail: boolean;
  recovery_codes_left: number;
  login_command: string;
  clients: Client[];
}
