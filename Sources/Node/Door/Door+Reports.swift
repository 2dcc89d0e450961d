import ApusMembership
import ApusPrimitives
import ApusSealing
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
            "the HTTP API is open to everybody who reaches \(address), because tokens are not required: create tokens "
            + "with `apus token add`, then run `apus token require`. `open = yes` declares the network trusted and "
            + "disables this warning"
    }

    /// That the peer port is open, unless somebody has said that the network is trusted. It is no concern: clusters that ran before there were keys
    /// stay healthy.
    private var openPeerNotice: String? {
        guard isOpenToOthers, !configuration.isOpen else { return nil }
        let cure =
            door.keeper.ring == nil
            ? "there is no cluster key. Make one for all nodes (`apus key new > cluster-key`), start each with "
                + "--cluster-key cluster-key, then say `apus key require`"
            : "the cluster key is not required yet. Say `apus key require` when all nodes have it"
        return
            "open to everybody who reaches \(profile.peer): \(cure). `open = yes` says that this network is trusted, "
            + "and ends this message"
    }

    func complaint(of mismatch: Doorkeeper.Mismatch) -> String {
        func words(_ ids: [KeyID]) -> String {
            ids.isEmpty ? "no cluster key" : "the cluster key " + ids.map(\.description).joined(separator: " and ")
        }
        let own = door.keeper.ring?.ids ?? []
        let cure =
            view == nil && mismatch.keys.isEmpty
            ? "to join a cluster that has none yet, start this node with --open yes"
            : "give all nodes of a cluster the same file (--cluster-key)"
        return
            "\(mismatch.address) has \(words(mismatch.keys)), and \(name) has \(words(own)), so they do not hear each other: "
            + cure
    }

    var keyComplaints: [String] {
        let keeper = door.keeper
        var complaints = keeper.mismatches(at: now).map { complaint(of: $0) }
        if let problem = door.fileProblem {
            complaints.append("\(name) goes on with the cluster keys that it had, since their file \(problem)")
        }
        if let old = keeper.removed.first {
            let lacking = otherMembers.filter { keeper.lacksKeys($0.address, at: now) }.map(\.name.rawValue)
            complaints.append(
                "\(name) keeps the removed cluster key \(old.key.id) for \(Doorkeeper.lingering.components.seconds) s, since "
                    + "its new one is not at \(lacking.joined(separator: ", ")): give all nodes the same file (--cluster-key)"
            )
        }
        return complaints
    }
}

extension Address {
    /// Of a numeric address.
    fileprivate var isLoopback: Bool { host == "::1" || host.hasPrefix("127.") || host == "localhost" }
}
