import ApusEventLoop
import ApusNodeCore
import ApusPrimitives
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand
@testable import ApusNodeHost

struct SeedResolutionTests {
    @Test(arguments: [("10.1.2.3", true), ("localhost", true), ("no-such-host.invalid", false)])
    func knownHostNamesResolveToIPAddresses(host: String, isKnown: Bool) {
        let name = Address(host: host, port: 7)
        let seed = Seed(resolving: name)
        #expect(seed.name == name && !seed.addresses.isEmpty == isKnown)
        #expect(seed.addresses.allSatisfy { isNumericHost($0.host) && $0.port == 7 })
        if host == "localhost" { #expect(seed.addresses.contains(Address(host: "127.0.0.1", port: 7))) }
    }
}
