//! What happens to single members beside crashes, and what the transport would tell the others of it.

use super::{Event, KEYS, Operation, World};
use rand::Rng;
use tollgate_cluster::planted_bug::PlantedBug;

impl World {
    pub(super) fn incident(&mut self) {
        let leader = self.members.iter().position(|member| member.serves());
        let anyone = self.rng.random_range(0..self.members.len());
        let member = leader.filter(|_| self.rng.random()).unwrap_or(anyone);
        let until_us = self.now_us + self.rng.random_range(10_000..2_500_000);
        match self.rng.random_range(0..6) {
            0 => {
                self.members[member].paused_until_us = until_us;
                self.at(until_us - self.now_us, Event::Wake(member));
            }
            1 => self.members[member].stalled_until_us = until_us,
            // A firewall that refuses connections has the same effect.
            2 => self.tell_gone(member),
            3 => self.hand_over(member),
            kind if self.may_lose_a_disk() => self.wipe(member, leader.filter(|_| kind == 4)),
            _ => {}
        }
    }

    /// Reads reach a member that was paused before it has heard what happened meanwhile.
    pub(super) fn wake(&mut self, member: usize) {
        (0..=KEYS).for_each(|key| self.ask_member(0, member, Operation::Read { key }, None));
    }

    fn hand_over(&mut self, member: usize) {
        let Some(up) = self.members[member].at(self.now_us) else { return };
        up.consensus.successor(None).into_iter().for_each(|successor| up.consensus.hand_over(successor));
        self.pump(member);
    }

    /// Nothing is promised when a majority loses its disks, so every member has to know all as voters.
    pub(super) fn may_lose_a_disk(&self) -> bool {
        let mut nodes =
            self.members.iter().flat_map(|member| &member.up).flat_map(|up| up.consensus.view().members);
        self.members.len() >= 3
            && self.members.iter().flat_map(|member| &member.up).all(|up| !up.consensus.is_recovering())
            && self.is_whole()
            && nodes.all(|node| node.role.is_voter() && self.place_of(node.member).is_some())
    }

    /// `asked`: where an operator has the lost member removed before its node is back.
    fn wipe(&mut self, member: usize, asked: Option<usize>) {
        let lost = self.members[member].id;
        self.crash(member);
        self.report.wiped += 1;
        if PlantedBug::VoteAfterWipe.is_planted() {
            return self.members[member].wipe(lost);
        }
        self.members[member].wipe(100 + self.report.wiped);
        self.former.push((lost, self.members[member].name.clone()));
        if let Some(leader) = asked
            && let Some(up) = self.members[leader].at(self.now_us)
        {
            // If it is refused, the node takes the place by its name.
            let _ = up.consensus.remove(lost);
            self.pump(leader);
        }
    }

    pub(super) fn tell_gone(&mut self, member: usize) {
        let id = self.members[member].id;
        for other in (0..self.members.len()).filter(|&other| other != member) {
            if let Some(up) = self.members[other].at(self.now_us) {
                up.consensus.peer_is_gone(id);
                self.pump(other);
            }
        }
    }

    pub(super) fn introduce_all(&mut self) {
        let mut all = self.former.clone();
        all.extend(self.members.iter().map(|member| (member.id, member.name.clone())));
        for member in &mut self.members {
            let Some(up) = &mut member.up else { continue };
            all.iter()
                .filter(|(id, _)| *id != member.id)
                .for_each(|(id, name)| up.consensus.introduce(*id, name));
        }
    }
}
