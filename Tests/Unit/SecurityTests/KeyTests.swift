import ApusPrimitives
import Foundation
import Testing

@testable import ApusSecurity

private func bytesFromHex(_ hex: String) -> [UInt8] {
    let digits = hex.compactMap(\.hexDigitValue)
    return stride(from: 0, to: digits.count, by: 2).map { UInt8(digits[$0] << 4 | digits[$0 + 1]) }
}

private func makeKey(_ number: UInt8) -> ClusterKey { ClusterKey(secret: Array(repeating: number, count: 32)) }

@Suite struct KeyTests {
    /// Uses the test vector of RFC 5869, appendix A.1.
    @Test func keyExpansionMatchesHKDFTestVector() {
        let key = bytesFromHex("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5")
        #expect(
            ClusterKey.hkdfExpand(key, info: bytesFromHex("f0f1f2f3f4f5f6f7f8f9"), byteCount: 42)
                == bytesFromHex("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf34007208d5b887185865"))
    }

    /// Users' key files contain such lines, and all versions must derive the same keys from them. The expected values
    /// were computed with Python's `hmac`.
    @Test func derivedKeysMatchGoldenValues() throws {
        let key = try ClusterKey(line: "apuskey_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8NFEv3")
        #expect(key == ClusterKey(secret: Array(0..<32)))
        #expect(key.id.description == "dfae7930" && KeyID("dfae7930") == key.id)
        #expect(key.linkKey == bytesFromHex("2ad22f83d991797eb645df00efeb9b48eaea48f920878dc8ea2973665b32daee"))
        #expect(
            key.gossipKey.suffix(32)
                == bytesFromHex("80551718740464c8b0576e865a9ce32cb6077b2188286ca94308e9aa08fff381")[...])
        #expect(key.rootToken == "apus_root_9BG4r_eED3Z-8_6X5ExBmwN19PgRJxTFqlQzBZZIalhRltao")
    }

    @Test func descriptionNeverRevealsSecret() {
        let key = ClusterKey.random()
        #expect(key != ClusterKey.random())
        #expect("\(key) \(KeyRing(key))" == "key \(key.id) \(key.id)")
    }

    @Test func keyFileParsingToleratesCommonFormatting() throws {
        let (first, second) = (makeKey(1).line, makeKey(2).line)
        let texts = [
            "\(first)\n\(second)\n", "\u{FEFF}\(first)\r\n\(second)", "# new\n  \(first) # June\n\n\(second)\t\n",
            "\(first),\(second)", "\"\(first)\" '\(second)'", "\(first)\n\(second)\n\(first)\n",
        ]
        for text in texts { #expect(try KeyRing(content: Array(text.utf8)).keys == [makeKey(1), makeKey(2)]) }
        let utf16 = try #require("\(first)\r\n\(second)\r\n".data(using: .utf16LittleEndian))
        #expect(try KeyRing(content: [0xFF, 0xFE] + utf16).keys == [makeKey(1), makeKey(2)])
    }

    @Test func invalidKeyFileIsRejectedWithLineNumber() throws {
        #expect(throws: KeyRing.Invalid.empty) { try KeyRing(text: "# none\n") }
        #expect(throws: KeyRing.Invalid.line(2, .missingPrefix)) { try KeyRing(text: makeKey(1).line + "\nhunter2") }
        #expect(throws: KeyRing.Invalid.line(1, .damaged)) { try KeyRing(text: String(makeKey(1).line.dropLast())) }
        #expect(throws: KeyRing.Invalid.unreadable("Is a directory")) { try KeyRing.load(fromPathOrKeys: "/") }
        #expect(throws: KeyRing.Invalid.tooLong) { try KeyRing.load(fromPathOrKeys: "/dev/zero") }
        let lines = (1...9).map { makeKey($0).line }
        #expect(try KeyRing.load(fromPathOrKeys: lines.prefix(8).joined(separator: "\n")).keys.count == 8)
        #expect(throws: KeyRing.Invalid.tooMany(9)) { try KeyRing(text: lines.joined(separator: "\n")) }
        let full = Array(lines[0].utf8) + Array(repeating: 10, count: KeyRing.maxFileBytes - lines[0].count)
        #expect(try KeyRing(content: full).first == makeKey(1))
        #expect(throws: KeyRing.Invalid.tooLong) { try KeyRing(content: full + [10]) }
    }

    /// Also checks that every accepted file round-trips.
    @Test func mutatedKeyFileNeverYieldsDifferentKey() throws {
        var random = SeededGenerator(seed: 35)
        let file = Array("\(makeKey(1).line)\n# old\n\(makeKey(2).line)\n".utf8)
        var accepted = 0
        for _ in 0..<2000 {
            var content = file
            let index = Int.random(in: content.indices, using: &random)
            switch Int.random(in: 0..<3, using: &random) {
            case 0: content[index] = .random(in: 0...255, using: &random)
            case 1: content.insert(.random(in: 0...255, using: &random), at: index)
            default: content.removeSubrange(index..<Int.random(in: index...content.count, using: &random))
            }
            guard let ring = try? KeyRing(content: content) else { continue }
            accepted += 1
            #expect(Set(ring.keys).isSubset(of: [makeKey(1), makeKey(2)]))
            #expect(try KeyRing(text: ring.keys.map(\.line).joined(separator: "\n")) == ring)
        }
        #expect((1..<1000).contains(accepted))
    }
}

@Suite struct DatagramCipherTests {
    /// Uses the test vector of RFC 5297, appendix A.1.
    @Test func cipherMatchesAESSIVTestVector() throws {
        let cipher = try #require(SyntheticIV(bits: 128))
        let key = bytesFromHex("fffefdfc fbfaf9f8 f7f6f5f4 f3f2f1f0 f0f1f2f3 f4f5f6f7 f8f9fafb fcfdfeff")
        let header = bytesFromHex("10111213 14151617 18191a1b 1c1d1e1f 20212223 24252627")
        let message = bytesFromHex("11223344 55667788 99aabbcc ddee")
        let encrypted = bytesFromHex("85632d07 c6e8f37f 950acd32 0a2ecc93 40c02b96 90c4dc04 daef7f6a fe5c")
        #expect(cipher.encrypt(message, associatedData: header, key: key) == encrypted)
        #expect(cipher.decrypt(encrypted[...], associatedData: header, key: key) == message)
    }

    @Test(arguments: [1, 16, 100, 1350]) func onlyUnmodifiedDatagramDecrypts(_ count: Int) throws {
        var random = SeededGenerator(seed: UInt64(count))
        let (datagramCipher, own) = (try #require(DatagramCipher()), makeKey(1))
        let datagram = (0..<count).map { _ in UInt8.random(in: 0...255, using: &random) }
        let encrypted = try #require(datagramCipher.encrypt(datagram, with: own))
        #expect(
            encrypted.count == count + DatagramCipher.overheadBytes
                && DatagramCipher.keyID(of: encrypted[...]) == own.id)
        #expect(datagramCipher.decrypt(encrypted[...], with: makeKey(2)) == nil)
        #expect(datagramCipher.decrypt((encrypted + [0])[...], with: own) == nil)
        for index in encrypted.indices {
            var changed = encrypted
            changed[index] ^= 1 << UInt8.random(in: 0..<8, using: &random)
            #expect(datagramCipher.decrypt(changed[...], with: own) == nil)
            #expect(datagramCipher.decrypt(encrypted[..<index], with: own) == nil)
        }
        // A failed decryption must leave no state behind in the cipher.
        #expect(datagramCipher.decrypt(encrypted[...], with: own) == datagram)
    }
}
