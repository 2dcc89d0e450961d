/// Recognizes full and abbreviated month and weekday names in common languages: English, German, Dutch, the
/// Scandinavian languages, French, Spanish, Italian, Portuguese, Romanian, Polish, Czech, Turkish, Russian and Hebrew.
enum CalendarNames {
    /// The space-separated name prefixes of each month, from January to December.
    private static let monthPrefixes = [
        "jan ene gen ian sty led oca янв ינו", "feb fév fev lut úno şub фев פבר",
        "mar mär mae maa mrz mrt bře мар מרץ מרס",
        "apr avr abr kwi dub nis апр אפר", "may mai maj mei mag kvě мая май מאי",
        "jun juin giu iun cze červ haz июн יונ",
        "jul juil lug iul lip července červenec tem июл יול", "aug aoû aou ago sie srp ağu авг אוג",
        "sep set wrz zář eyl сен ספט", "oct okt ott out paź paz říj eki окт אוק", "nov noi lis kas ноя נוב",
        "dec déc dez dic des gru pro ara дек דצמ",
    ]
    private static let months: [String: Int] = Dictionary(
        uniqueKeysWithValues: monthPrefixes.enumerated().flatMap { number, names in
            names.split(separator: " ").map { (String($0), number + 1) }
        })

    /// Returns the number (1 to 12) of the month that the lowercase `word` names, or nil if it names none.
    static func monthNumber(named word: String) -> Int? {
        guard word.count >= 3 else { return nil }
        for length in stride(from: min(word.count, 8), through: 3, by: -1) {
            if let month = months[String(word.prefix(length))] { return month }
        }
        return nil
    }

    private static let weekdays = Set(
        """
        mo mon di tu tue mi we wed do th thu fr fri sa sat so su sun ma din wo woe don vr vri za zat zo zon man tir tis ons tor fre lör lør \
        sön søn lu lun mar me mer je jeu ve ven sam dim mié mie jue vie sáb sab dom gio seg ter qua qui sex mie joi vin pon wto śro czw \
        pią sob nie po út st čt pá ne pzt sal çar per cum cmt paz пн вт ср чт пт сб вс пон вто сре чет пят суб вос
        """.split(separator: " ").map(String.init))

    /// Returns whether the lowercase `word` names a weekday.
    static func isWeekday(_ word: String) -> Bool { weekdays.contains(String(word.prefix(word.count == 2 ? 2 : 3))) }
}
