import { useParams } from "react-router";

import { Banner } from "../../ui/Banner";
import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { Facts } from "../../ui/Table";
import { Time } from "../../ui/Time";
import { Copies } from "./Copies";
import { ItemNotFound } from "./ItemNotFound";
import { lastGoodCopy, type VolumeItem } from "./items";
import { RestoreVolume } from "./RestoreVolume";
import { useItems } from "./useItems";

const RESTORABLE_STATES = ["good", "stored", "unproven"];

export function VolumePage() {
  const { id } = useParams();
  const items = useItems();

  return (
    <Loaded query={items}>
      {(all) => {
        const item = all.find((other) => other.id === id);
        if (item?.kind === "volume") return <VolumeDetails key={id} volume={item} />;

        return (
          <ItemNotFound title="Volume not found">
            This app has no volume with this id, and no backup has a copy of it. The volume may have been deleted.
          </ItemNotFound>
        );
      }}
    </Loaded>
  );
}

function VolumeDetails({ volume }: { volume: VolumeItem }) {
  return (
    <>
      {volume.state === "detached" && (
        <Banner tone="busy" title="This volume is detached">
          The volume keeps its files, but new backups leave it out.
        </Banner>
      )}
      {volume.state === "deleted" && (
        <Banner tone="warning" title="This volume was deleted">
          You can restore its copies until they expire.
        </Banner>
      )}
      <Section title={`Volume ${volume.name}`}>
        <Facts
          facts={{
            Host: volume.host,
            "Last good copy": <Time value={lastGoodCopy(volume)?.created_at} fallback="None" />,
            ID: <code>{volume.id}</code>,
          }}
        />
      </Section>
      <Copies
        item={volume}
        description="You can restore this volume only to the times of its copies."
        actions={({ backup, state }) => {
          const saved = volume.saved.get(backup);
          return saved && RESTORABLE_STATES.includes(state) && <RestoreVolume volume={saved} backup={backup} />;
        }}
      />
    </>
  );
}
