import ApusMembership
import ApusPrimitives
import ApusSecurity
import ApusService
import ApusViews
import ApusWire

// What people are told of the cluster key.

extension Call {
    /// The ids of the keys in a node's file.
    static var keys: Call<Void, [UInt64]> {
        .init(.keys, from: .members, .none, .array(of: .number, upTo: KeyRing.capacity, "keys"), in: \.views) {
            views, _, _ in (views.node.door.keeper.ring?.ids ?? []).map { UInt64($0.rawValue) }
        }
    }
}

extension NodeService {
    func keyReport() async -> KeyReport? {
        guard let view = node.view else { return nil }
        let answers = await callAll(.keys, (), within: Limits.statusPatience).answers
        let members = view.members.map(\.id.name).sorted().map { name in
            KeyReport.Member(
                name: name, keys: answers[name]?.map { KeyID(rawValue: UInt32(truncatingIfNeeded: $0)).description })
        }
        var report = KeyReport(isRequired: view.settings.isSealed, members: members)
        // A node that is down has left the view, but needs a valid key to come back.
        let gone = await actors.membership.members.filter { view.member($0.id.name) == nil && !node.isDismissed($0.id) }
        report.absent = Set(gone.map(\.id.name)).sorted()
        (report.mismatches, report.openAPINotice) = await node.loop.run { [node] in
            (node.door.keeper.mismatches(at: node.now).map { node.complaint(of: $0) }, node.openAPINotice)
        }
        return report
    }
}

extension NodeContext {
    /// Whether anybody beyond this machine is let in as a node. On the loop.
    var isOpenToOthers: Bool {
        door.keeper.acceptsPlain && !(configuration.peer.isLoopback && configuration.gossip.isLoopback)
    }

    /// The address at which other machines can use the HTTP API without a token. `TokenGate` enforces the same rule.
    var openAPIAddress: Address? {
        guard !configuration.alwaysRequiresTokens, !(tokenRules?.isRequired ?? (configuration.keys != nil)) else {
            return nil
        }
        return [configuration.http, configuration.readOnlyHTTP].compactMap(\.self).first { !$0.isLoopback }
    }

    var openNotices: [String] { [openPeerNotice, openAPINotice].compactMap(\.self) }

    var openAPINotice: String? {
        guard let address = openAPIAddress, !configuration.isOpen else { return nil }
        return
            "the HTTP API at \(address) is unauthenticated, so anyone who can reach it has full access; create tokens "
            + "with `apus tokens create` and run `apus tokens require`, or set `trusted-network = yes` to "
            + "silence this warning"
    }

    /// That the peer port is open, unless somebody has said that the network is trusted. It is no concern: clusters that ran before there were keys
    /// stay healthy.
    private var openPeerNotice: String? {
        guard isOpenToOthers, !configuration.isOpen else { return nil }
        let cure =
            door.keeper.ring == nil
            ? "create a cluster key (`apus key new > cluster-key`), start every node with "
                + "--cluster-key cluster-key and run `apus key require`"
            : "run `apus key require` once all nodes have the cluster key"
        return
            "the peer port \(profile.peer) is unauthenticated, so anyone who can reach it can join the cluster; \(cure), "
            + "or set `trusted-network = yes` to silence this warning"
    }

    func complaint(of mismatch: Doorkeeper.Mismatch) -> String {
        func words(_ ids: [KeyID]) -> String {
            ids.isEmpty
                ? "no cluster key"
                : (ids.count == 1 ? "cluster key " : "cluster keys ")
                    + ids.map(\.description).joined(separator: " and ")
        }
        let own = door.keeper.ring?.ids ?? []
        let cure =
            view == nil && mismatch.keys.isEmpty
            ? "to join a cluster that has no key yet, start this node with --trusted-network yes"
            : "give all nodes the same key file (--cluster-key)"
        return
            "\(mismatch.address) has \(words(mismatch.keys)), but \(name) has \(words(own)), so they cannot communicate; "
            + cure
    }

    var keyComplaints: [String] {
        let keeper = door.keeper
        var complaints = keeper.mismatches(at: now).map { complaint(of: $0) }
        if let problem = door.fileProblem {
            complaints.append("\(name) is still using its previous cluster keys, because the key file \(problem)")
        }
        if let old = keeper.removed.first {
            let lacking = otherMembers.filter { keeper.lacksKeys($0.address, at: now) }.map(\.name.rawValue)
            complaints.append(
                "\(name) still accepts the removed cluster key \(old.key.id) for up to \(Doorkeeper.lingering.components.seconds)s, because "
                    + "the new key is missing on \(lacking.joined(separator: ", ")); give all nodes the same key file (--cluster-key)"
            )
        }
        return complaints
    }
}

extension Address {
    /// Of a numeric address.
    fileprivate var isLoopback: Bool { host == "::1" || host.hasPrefix("127.") || host == "localhost" }
}
