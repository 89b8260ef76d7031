import { Bell, Send, Trash2 } from "lucide-react";

import { api, POLL, useApi } from "../api/client";
import { whyNotInTeam } from "../api/permissions";
import { useUser } from "../api/session";
import type { Schemas } from "../api/types";
import { flynn } from "../text/command";
import { Action } from "../ui/Action";
import { Status } from "../ui/Badge";
import { PageHeading } from "../ui/Page";
import { Empty, Loaded, NotAllowed } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { AddChannel } from "./AddChannel";
import { DeliverySettings } from "./DeliverySettings";
import { KIND_NAMES, TOPIC_NAMES } from "./names";

export function NotificationsPage() {
  const user = useUser();
  const reason = whyNotInTeam(user, "admin");

  return (
    <>
      <PageHeading
        title="Notifications"
        description="Hear of failed deploys, crashes and other problems."
        actions={!reason && <AddChannel />}
      />
      <div className="card stack">{reason ? <NotAllowed>{reason}</NotAllowed> : <Channels />}</div>
      {user.is_admin && <DeliverySettings />}
    </>
  );
}

function Channels() {
  const channels = useApi("get", "/notification-channels", undefined, POLL);

  return (
    <Loaded query={channels}>
      {(rows) => (
        <Table
          label="Channels"
          rows={rows}
          rowKey={(channel) => channel.id}
          empty={
            <Empty icon={Bell} title="Nobody is notified yet">
              Add an e-mail address, a channel of Slack or Discord, or your own webhook.
            </Empty>
          }
          columns={{
            Channel: ({ kind, target }) => (
              <Detailed detail={KIND_NAMES[kind]}>
                <strong>{target}</strong>
              </Detailed>
            ),
            "Reports on": ({ team, topics }) => (
              <Detailed detail={topics.map((topic) => TOPIC_NAMES[topic]).join(", ") || "All problems"}>
                {team ? `Team ${team}` : "All apps and the cluster"}
              </Detailed>
            ),
            "Last message": (channel) => <LastMessage channel={channel} />,
          }}
          actions={(channel) => <ChannelActions channel={channel} />}
        />
      )}
    </Loaded>
  );
}

function LastMessage({ channel: { last_attempt_at: time, last_error: error } }: { channel: Schemas["Channel"] }) {
  if (!time) return <span className="muted">None yet</span>;
  return (
    <Detailed
      detail={
        <>
          <Time value={time} />
          {error && `: ${error}`}
        </>
      }
    >
      <Status tone={error ? "error" : "success"}>{error ? "Failed" : "Delivered"}</Status>
    </Detailed>
  );
}

function ChannelActions({ channel: { id, target } }: { channel: Schemas["Channel"] }) {
  const channel = { params: { path: { id } } };

  return (
    <>
      <Action
        icon={Send}
        title={`Test ${target}`}
        description="Flynn sends a test message to this channel now."
        submitLabel="Send test message"
        command={() => flynn("notification", "test", id)}
        run={() => api.POST("/notification-channels/{id}/test", channel)}
        success="Sent the test message."
      />
      <Action
        icon={Trash2}
        title={`Remove ${target}`}
        description="This channel gets no more messages, and its address and secret are lost."
        submitLabel="Remove channel"
        isDestructive
        command={() => flynn("notification", "remove", id)}
        run={() => api.DELETE("/notification-channels/{id}", channel)}
        success="Removed the channel."
      />
    </>
  );
}
