import ApusEventLoop
package import ApusHTTPAPI
package import ApusNodeCore
package import ApusPrimitives

/// The syntax of a setting that `apus node` and the embedded node share.
package struct SettingSyntax<Value: Sendable>: Sendable {
    /// The description of valid values, for error messages.
    package let expected: String
    /// Returns nil if the text is invalid.
    package let parse: @Sendable (String) -> Value?
}

/// Describes the names of nodes, clusters and queues.
package let nameRule = "1 to 63 characters from a-z 0-9 . _ -, starting with a letter or digit"

extension SettingSyntax<NodeName> {
    package static var nodeName: Self { Self(expected: "a name (\(nameRule))") { NodeName($0) } }
}

extension SettingSyntax<String?> {
    /// A failure zone. An empty value means no zone, because that is what Kubernetes passes for a missing label.
    package static var zone: Self {
        Self(expected: "a zone name (\(NodeConfiguration.zoneRule))") { text -> String?? in
            NodeConfiguration.isValidZone(text) ? .some(text.isEmpty ? nil : text) : .none
        }
    }
}

extension SettingSyntax<Address> {
    /// `localhost` or an IP address, followed by a port.
    package static var listenAddress: Self {
        Self(expected: "IP:PORT, such as 127.0.0.1:8000 or [::1]:8000") { text in
            guard let address = Address(text), address.port > 0 else { return nil }
            if address.host == "localhost" { return Address(host: "127.0.0.1", port: address.port) }
            return isNumericHost(address.host) ? address : nil
        }
    }
}

extension SettingSyntax<String> {
    package static var advertisedHost: Self {
        Self(expected: "an IP address such as 10.0.0.7, or `auto`") {
            isNumericHost($0) || $0 == AdvertiseAddress.automatic ? $0 : nil
        }
    }
}

extension SettingSyntax<Seed> {
    /// A gossip address, whose host may be a DNS name. `NodeHost` resolves it.
    package static var seed: Self {
        Self(expected: "HOST:PORT addresses") {
            Address($0).flatMap { $0.port > 0 ? Seed(name: $0, addresses: []) : nil }
        }
    }
}

extension SettingSyntax where Value == WebOrigin {
    package static var webOrigin: SettingSyntax<WebOrigin> {
        Self(expected: "URLs in the form https://HOST[:PORT] or http://HOST[:PORT]") { WebOrigin($0) }
    }
}

extension SettingSyntax<Bool> {
    package static var yesOrNo: Self {
        Self(expected: "yes or no") { ["yes": true, "true": true, "no": false, "false": false][$0] }
    }
}

extension Address {
    package var isWildcard: Bool { host == "0.0.0.0" || host == "::" }
}

extension NodeConfiguration {
    package static func defaultSlots(processors: Int) -> Int {
        min(max(2 * processors, Limits.slots.lowerBound), Limits.slots.upperBound)
    }
}
