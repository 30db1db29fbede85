// The names and descriptions of the actions.

/** @type {Record<Verb, {label: string, done: string, help: string}>} */
export const VERBS = {
  create: {
    label: 'Create mirror',
    done: 'The mirror was created. Add topics to start copying.',
    help: 'A mirror is a connection to a source cluster. It copies the topics that you add, and those that match mirror.topics.include.',
  },
  configure: {
    label: 'Edit mirror',
    done: 'The mirror was changed. It reconnects with the new configs.',
    help: 'Changes the address of the source, the password or other configs. What you leave empty stays as it is.',
  },
  add: {
    label: 'Add topics',
    done: 'The topics are being mirrored.',
    help: 'Copies topics that exist at the source now. Here they are read-only until they fail over.',
  },
  pause: {
    label: 'Pause',
    done: 'The topics are paused.',
    help: 'Stops copying. The topics stay read-only, and their RPO grows until you resume them.',
  },
  resume: {
    label: 'Resume',
    done: 'The topics are being mirrored again.',
    help: 'Continues copying paused topics, and retries failed partitions.',
  },
  verify: {
    label: 'Verify',
    done: 'The verification is complete.',
    help: 'Compares the copy with the source, batch by batch. It reads the topics from the source again and changes nothing.',
  },
  drill: {
    label: 'Start drill',
    done: 'The drill is ready. Point a test application at its topics and groups.',
    help: 'Creates writable snapshots of topics and their groups under a prefix. Mirroring continues.',
  },
  deleteDrill: {
    label: 'Delete drill',
    done: 'The drill was deleted.',
    help: 'Deletes the topics of the drill, with their records and groups.',
  },
  restore: {
    label: 'Restore',
    done: 'The topics and groups were restored, and accept writes.',
    help: 'Creates writable copies of topics and their groups as they were at a restore point, under a prefix. Mirroring continues.',
  },
  undo: {
    label: 'Undo',
    done: 'The records are back in their topics.',
    help: 'Appends deleted records to the original topics at the source. After a failover they go to the topics here. '
      + 'First stop the producers, let the consumers read to the end, and stop them too. After an interruption, run it again.',
  },
  promote: {
    label: 'Promote',
    done: 'The topics were promoted and accept writes.',
    help: 'A planned switchover, which needs a running source. It waits until the lag is 0, syncs groups and makes the topics writable here. '
      + 'Producers are fenced only if the source has ACLs and the mirror may alter them; otherwise stop them yourself.',
  },
  failover: {
    label: 'Fail over',
    done: 'The topics have failed over and accept writes.',
    help: 'Stops mirroring at once and makes the topics writable here. It does not need the source. Records that have not been copied are lost.',
  },
  salvage: {
    label: 'Salvage',
    done: 'The salvage is complete.',
    help: 'Reads the records that the failover lost from the source, which must be back, and saves them. Nothing is replayed.',
  },
  unfence: {
    label: 'Unfence',
    done: 'The source accepts writes to these topics again.',
    help: 'Allows writes at the source again, which a failback needs. Make sure that its old producers are stopped.',
  },
  failback: {
    label: 'Fail back',
    done: 'The failback is complete.',
    help: 'Copies the records written since the failover to Kafka while the applications still run here. Once the copy has caught up, you stop them and confirm the cutover. '
      + 'Tarn then rejects writes, moves the groups to Kafka, and becomes the standby again. After an interruption, run it again.',
  },
};
