//! The function words of English, by class.

/// Function words that can take each other's place in a sentence.
#[derive(PartialEq)]
pub(super) struct WordClass {
    /// The words, in groups of equal meaning that commas separate. A word may be in several.
    pub(super) groups: &'static str,
    /// True if a word belongs to the content word after it, and not to the whole sentence.
    pub(super) is_local: bool,
}

const AUXILIARIES: WordClass = WordClass {
    groups: "am is are,was were,do does,did has have,had,will shall,would,can could,can may,\
        may might,should ought,should shall,must",
    is_local: false,
};

const QUESTIONS: WordClass = WordClass {
    groups: "what which,how,when,where,why,who whom,whose,whether",
    is_local: false,
};

pub(super) const NEGATIONS: WordClass = WordClass {
    groups: "no non none not,never,nobody,nothing,neither nor,unable,without",
    is_local: true,
};

pub(super) const PREPOSITIONS: WordClass = WordClass {
    groups: "to into onto,to toward towards,from,in inside within,on onto upon,at,for,\
        of,with using,by using,about,as,off,out outside,up,down,over above,under below,before,after,since,\
        until till,during,between,through via,against,per,than,near,except",
    is_local: true,
};

const PRONOUNS: WordClass = WordClass {
    groups: "i me my mine myself,we us our ours,you your yours yourself,he him his,she her hers,\
        they them their theirs,it its this these,it that those,there",
    is_local: true,
};

pub(super) const QUANTIFIERS: WordClass = WordClass {
    groups: "all every each,any,some,both,either,many much,few,more,most,less fewer,least,only",
    is_local: true,
};

const CONJUNCTIONS: WordClass = WordClass {
    groups: "and,or,but,if,unless,because,so,while,although though",
    is_local: true,
};

/// A verb that often adds nothing, as in "get declined".
const GET: WordClass = WordClass {
    groups: "get gets getting,got",
    is_local: false,
};

pub(super) const CLASSES: [WordClass; 8] = [
    GET,
    AUXILIARIES,
    QUESTIONS,
    NEGATIONS,
    PREPOSITIONS,
    PRONOUNS,
    QUANTIFIERS,
    CONJUNCTIONS,
];

/// Function words that are never compared.
const IGNORED: &str = "^ a an the be been being";

impl WordClass {
    pub(super) fn has(&self, word: &str) -> bool {
        self.groups.split(',').any(|group| is_in(group, word))
    }
}

pub(super) fn is_function_word(word: &str) -> bool {
    is_in(IGNORED, word) || CLASSES.iter().any(|class| class.has(word))
}

pub(super) fn is_auxiliary(word: &str) -> bool {
    AUXILIARIES.has(word)
}

/// Checks whether a list of words, separated by spaces, has this one.
pub(super) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}
