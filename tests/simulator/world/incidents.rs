//! Single-member faults other than crashes, and the transport notifications that peers receive about them.

use super::{Event, KEYS, Operation, World};
use rand::RngExt;
use tollgate_cluster::planted_bug::PlantedBug;

impl World {
    pub(super) fn incident(&mut self) {
        let leader = self.members.iter().position(|member| member.serves());
        let random_member = self.rng.random_range(0..self.members.len());
        let member = match leader {
            Some(leader) if self.rng.random::<bool>() => leader,
            _ => random_member,
        };
        let until_us = self.now_us + self.rng.random_range(10_000..2_500_000);

        match self.rng.random_range(0..6) {
            0 => {
                self.members[member].paused_until_us = until_us;
                self.schedule(until_us - self.now_us, Event::Wake(member));
            }
            1 => self.members[member].stalled_until_us = until_us,
            // Report a disconnect without stopping the member, as happens when a firewall refuses
            // connections.
            2 => self.notify_disconnect(member),
            3 => self.hand_over(member),
            4 if self.may_lose_a_disk() => self.wipe(member, leader),
            5 if self.may_lose_a_disk() => self.wipe(member, None),
            _ => {}
        }
    }

    /// Sends reads to a member that has just resumed, before it can learn about a leader change.
    pub(super) fn wake(&mut self, member: usize) {
        for key in 0..=KEYS {
            self.submit_to(0, member, Operation::Read { key }, None);
        }
    }

    fn hand_over(&mut self, member: usize) {
        let Some(up) = self.members[member].running_at(self.now_us) else { return };
        if let Ok(successor) = up.consensus.successor(None) {
            up.consensus.hand_over(successor);
        }
        self.pump(member);
    }

    /// Returns whether the cluster can tolerate a disk loss, which requires every member to see all members
    /// as voters.
    pub(super) fn may_lose_a_disk(&self) -> bool {
        let mut nodes =
            self.members.iter().flat_map(|member| &member.up).flat_map(|up| up.consensus.view().members);
        self.members.len() >= 3
            && self.members.iter().flat_map(|member| &member.up).all(|up| !up.consensus.is_recovering())
            && self.is_healthy()
            && nodes.all(|node| node.role.is_voter() && self.index_of(node.member).is_some())
    }

    /// Replaces a member's disk with an empty one. If `remove_via` is set, that leader is asked to remove the
    /// lost member before the node rejoins.
    fn wipe(&mut self, member: usize, remove_via: Option<usize>) {
        let lost = self.members[member].id;
        self.crash(member);
        self.report.wiped += 1;
        if PlantedBug::VoteAfterWipe.is_planted() {
            self.members[member].wipe(lost);
            return;
        }

        self.members[member].wipe(100 + self.report.wiped);
        self.wiped_members.push((lost, self.members[member].name.clone()));
        if let Some(leader) = remove_via
            && let Some(up) = self.members[leader].running_at(self.now_us)
        {
            // If the removal fails, the new member replaces the old one with the same name.
            let _ = up.consensus.remove(lost);
            self.pump(leader);
        }
    }

    pub(super) fn notify_disconnect(&mut self, member: usize) {
        let id = self.members[member].id;
        for other in (0..self.members.len()).filter(|&other| other != member) {
            if let Some(up) = self.members[other].running_at(self.now_us) {
                up.consensus.report_peer_down(id);
                self.pump(other);
            }
        }
    }

    pub(super) fn introduce_all(&mut self) {
        let mut all = self.wiped_members.clone();
        all.extend(self.members.iter().map(|member| (member.id, member.name.clone())));
        for member in &mut self.members {
            let Some(up) = &mut member.up else { continue };
            for (id, name) in &all {
                if *id != member.id {
                    up.consensus.add_peer(*id, name);
                }
            }
        }
    }
}
