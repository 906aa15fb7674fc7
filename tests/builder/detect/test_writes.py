"""Tests for detecting the paths that an application writes to.

Packages are read-only, so Stead moves these paths to the service's data directory. Each case lists
source files and the expected paths.
"""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from builder.detect.writes import DataPath, find_written_paths, merge_observed_paths
from tests.support.builder.sample_applications import make_application

pytestmark = pytest.mark.usefixtures("compose_program")

PREPOPULATED_DATA = DataPath("data", is_directory=True, has_initial_content=True)
# An expected path that is a plain string denotes an initially empty directory.
CASES: dict[str, tuple[dict[str, str], list[str | DataPath]]] = {
    "PHP": (
        {"index.php": "$file = __DIR__ . '/data/notes.json';\nfile_put_contents($file, $text);"},
        ["data"],
    ),
    "PHP, from a file of another folder": (
        {
            "public/index.php": "",
            "src/store.php": (
                "const FILE = __DIR__ . '/../data/notes.json';\nfile_put_contents(FILE, $text);"
            ),
        },
        ["data"],
    ),
    "PHP, relative to the page": ({"public/index.php": "mkdir('files');"}, ["public/files"]),
    "PHP, with string interpolation": (
        {
            "index.php": (
                '$dir = dirname(__FILE__) . "/data";\nfile_put_contents("{$dir}/$id.json", 1);'
            )
        },
        ["data"],
    ),
    "PHP with SQLite": (
        {"index.php": "new PDO('sqlite:' . __DIR__ . '/store/app.db');"},
        ["store"],
    ),
    "Node": (
        {
            "app.js": (
                "const FILE = path.join(__dirname, 'data', 'notes.json');\n"
                "fs.writeFileSync(FILE, '[]');"
            )
        },
        ["data"],
    ),
    "Node, with a setting of another file": (
        {
            "config.js": (
                "module.exports = { dataDir: process.env.DATA_DIR || path.resolve(__dirname, "
                "'store') };"
            ),
            "db.js": "fs.writeFileSync(path.join(config.dataDir, `${id}.json`), text);",
        },
        ["store"],
    ),
    "Node, with import.meta.url": (
        {
            "src/a.mjs": (
                "const FILE = new URL('../notes.json', import.meta.url);\n"
                "await writeFile(FILE, text);"
            )
        },
        [DataPath("notes.json")],
    ),
    "TypeScript, compiled to dist": (
        {"src/main.ts": "const FILE = join(__dirname, 'state.txt');\nwriteFileSync(FILE, text);"},
        [DataPath("dist/state.txt")],
    ),
    "uploads with multer": (
        {"app.js": "const upload = multer({ dest: 'uploads/' });"},
        ["uploads"],
    ),
    "Python with pathlib": (
        {"app.py": 'DATA = Path(__file__).parent / "data"\nDATA.mkdir(exist_ok=True)\n'},
        ["data"],
    ),
    "Python with os.path": (
        {
            "shop/app.py": "BASE = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))\n"
            "open(os.path.join(BASE, 'state', 'x.txt'), 'w')\n"
        },
        ["state"],
    ),
    "Python, beside the code": (
        {"app.py": "FILE = 'notes.txt'\nwith open(FILE, 'a') as file: ...\n"},
        [DataPath("notes.txt")],
    ),
    "Flask's instance folder": (
        {"shop/__init__.py": "path = os.path.join(app.instance_path, 'notes.json')\n"},
        ["instance"],
    ),
    "Flask's uploads, below a folder of the application": (
        {
            "static/site.css": "",
            "app.py": (
                "app.config['UPLOAD_FOLDER'] = os.path.join(os.path.dirname(__file__), "
                "'static/uploads')\n"
            ),
        },
        ["static/uploads"],
    ),
    "Django": (
        {
            "site1/settings.py": (
                "BASE_DIR = Path(__file__).resolve().parent.parent\n"
                "STATIC_ROOT = BASE_DIR / 'staticfiles'\n"
                "MEDIA_ROOT = BASE_DIR / 'media'\n"
                "DATABASES = {'default': {'NAME': BASE_DIR / 'db.sqlite3'}}\n"
            )
        },
        [DataPath("db.sqlite3"), "media"],
    ),
    "Laravel": (
        {"artisan": "", "public/index.php": "", "storage/logs/.gitignore": "*"},
        [replace(PREPOPULATED_DATA, path="storage")],
    ),
    "Ruby": (
        {"app.rb": "FILE = File.join(__dir__, 'data', 'notes.json')\nFile.write(FILE, '[]')\n"},
        ["data"],
    ),
    "Go": ({"main.go": 'os.WriteFile("state/notes.json", text, 0o644)\n'}, ["state"]),
    "Java": (
        {
            "src/A.java": (
                'Path file = Path.of("data", "notes.json");\n'
                "Files.createDirectories(file.getParent());\n"
            )
        },
        ["data"],
    ),
    "a folder that exists in the repository": (
        {
            "data/notes.json": "",
            "app.js": (
                "const file = path.join(__dirname, 'data', 'notes.json');\n"
                "fs.writeFile(file, text, done);"
            ),
        },
        [PREPOPULATED_DATA],
    ),
    "a database that exists in the repository": (
        {"shop.db": "", "app.py": "sqlite3.connect('shop.db')\n"},
        [DataPath("shop.db", has_initial_content=True)],
    ),
    "a data file among source files": (
        {
            "src/state.json": "",
            "src/a.js": "const FILE = `${__dirname}/state.json`;\nfs.writeFileSync(FILE, text);",
        },
        [DataPath("src/state.json", has_initial_content=True)],
    ),
    "Django's static files, if the start command collects them": (
        {
            "site1/settings.py": (
                "BASE_DIR = Path(__file__).resolve().parent.parent\n"
                "STATIC_ROOT = BASE_DIR / 'staticfiles'\n"
            )
        },
        ["staticfiles"],
    ),
    "ignored: test data, and a same-named variable in another file": (
        {
            ".gitignore": "/_test/data\n",
            "index.php": "$file = __DIR__ . '/images/blank.gif';\nreadfile($file);",
            "store.php": "$file = name('data');\nfile_put_contents($file, $text);",
        },
        [],
    ),
    "uploads in a folder that the build makes": (
        {"app.js": "fs.mkdirSync('public/uploads');\nfs.writeFileSync('public/feed.txt', text);"},
        [DataPath("public/feed.txt"), "public/uploads"],
    ),
    "ignored: build configuration": (
        {
            "vite.config.ts": "writeFileSync(path.resolve(__dirname, 'public/index.html'), html);",
            "webpack.prod.js": "fs.mkdirSync('public');",
            "Gruntfile.js": "fs.writeFileSync('public/a.txt', text);",
            "a.js": "",
        },
        [],
    ),
    "ignored: maintenance scripts": (
        {
            "README.md": "",
            "scripts/release.js": "fs.writeFileSync('log.txt', text);",
            "a.js": "fs.writeFileSync('README.md', text);",
        },
        [],
    ),
    "ignored: PHP command-line scripts": (
        {
            "index.php": "",
            "bin/translate": (
                "#!/usr/bin/env php\n<?php\nfile_put_contents('i18n/new.json', $text);"
            ),
        },
        [],
    ),
    "a path used as both directory and file is listed once": (
        {
            "tst/Store.php": "mkdir('other');",
            "StoreTest.php": "mkdir('third');",
            "index.php": "mkdir(__DIR__ . '/files');\ntouch(__DIR__ . '/files');",
        },
        ["files"],
    ),
    "Git-ignored paths that the code mentions": (
        {
            ".gitignore": (
                "# local\n/data/\nnode_modules\nvendor/\n*.log\nshop_files/*\nhc.sqlite\n"
                "other_data/\n"
            ),
            "index.php": (
                "require 'vendor/autoload.php';\n"
                "$values = ['dir' => 'data', 'files' => 'shop_files/all'];\n"
                "$file = $top . '/hc.sqlite';\n"
            ),
        },
        ["data", DataPath("hc.sqlite"), "shop_files"],
    ),
    "volumes of the image and of Compose": (
        {
            "Dockerfile": 'FROM node:22\nWORKDIR /srv\nVOLUME ["/srv/boards", "/var/cache"]\n',
            "app.js": "",
            "src/a.js": "",
            "compose.yml": (
                "services:\n  web:\n    ports:\n      - 80:80\n    volumes:\n"
                "      - ./src:/srv/src\n"
                "      - modules:/srv/node_modules\n      - 'shots:/srv/shots:rw'\n"
            ),
        },
        ["boards", "shots"],
    ),
    "ignored: read-only access": (
        {
            "data/products.json": "",
            "app.js": "const products = require(path.join(__dirname, 'data', 'products.json'));\n"
            "app.use(express.static(path.join(__dirname, 'client/dist')));\nfs.mkdirSync('build');",
        },
        [],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_written_paths_are_detected(name: str) -> None:
    """Computed paths are detected too, and existing directories keep their initial content."""
    texts, expected = CASES[name]
    suffixes = (".php", ".js", ".mjs", ".ts", ".py", ".rb", ".go", ".java")
    command = (
        "python3 manage.py collectstatic && gunicorn site1.wsgi"
        if "collects" in name
        else "node dist/main"
    )
    paths = find_written_paths(
        make_application(texts),
        command,
        *(suffix for suffix in suffixes if any(path.endswith(suffix) for path in texts)),
    )
    assert paths == tuple(
        DataPath(entry, is_directory=True) if isinstance(entry, str) else entry
        for entry in expected
    )


@pytest.mark.parametrize(
    ("expression", "is_directory"),
    [
        ('os.path.join(os.environ.get("DATA_DIR", "."), "notes.db")', True),
        ('Path(os.environ["DATA_DIR"]) / "notes.db"', True),
        ('Path(os.getenv("DATA_PATH", ".")) / "notes.db"', True),
        ('path.join(process.env.DATA_PATH || ".", "notes.db")', True),
        ('os.getenv("DB_PATH", os.path.join(".", "notes.db"))', False),
        ('cmp.Or(os.Getenv("DB_PATH"), "notes.db")', False),
    ],
)
def test_a_variable_that_precedes_a_file_name_is_a_directory(expression, is_directory):
    paths = find_written_paths(make_application({"app.py": f"DB = {expression}"}), "", ".py")
    assert [entry.is_directory for entry in paths if entry.variable] == [is_directory]


def test_compose_variable_that_points_into_a_volume_is_a_data_path() -> None:
    """Only variables that the code reads are considered."""
    texts = {
        "app.js": "open(settings.DB_FILENAME)",
        "compose.yml": (
            'services:\n  web:\n    environment:\n      DB_FILENAME: "/var/lib/shop/data.sqlite"\n'
            "      OTHER: /var/lib/shop\n"
            "    volumes:\n      - files:/var/lib/shop\n"
        ),
    }
    assert find_written_paths(make_application(texts), "node app.js", ".js") == (
        DataPath("shop/data.sqlite", variable="DB_FILENAME"),
    )


def test_observed_writes_are_generalized_to_data_directories() -> None:
    """A write among other data files makes the whole directory persistent.

    PHP stores settings as code, so conf/ is data, but a source directory is not.
    """
    texts = {
        "uploads/.gitkeep": "",
        "src/a.php": "",
        "conf/main.php": "",
        "conf/old.conf": "",
        "data/pages/a.txt": "",
        "data/x.svg": "",
    }
    observed_paths = [
        "uploads/17.txt",
        "uploads/18.txt",
        "conf/local.php",
        "conf/main.php",
        "src/state.json",
        "../datastore/",
        "data/pages/b.txt",
    ]
    assert merge_observed_paths(
        make_application(texts), detected=(), observed_paths=observed_paths
    ) == (
        DataPath("uploads", is_directory=True, has_initial_content=True),
        DataPath("conf", is_directory=True, has_initial_content=True),
        DataPath("src/state.json"),
        DataPath("../datastore", is_directory=True),
        DataPath("data", is_directory=True, has_initial_content=True),
    )


def test_compiled_translations_are_data_but_their_sources_are_not() -> None:
    """Each release ships its own .po files and compiles them at startup."""
    texts = {"app/translations/es/LC_MESSAGES/messages.po": "", "app/main.py": ""}
    observed_paths = ["app/translations/es/LC_MESSAGES/messages.mo"]
    assert merge_observed_paths(
        make_application(texts), detected=(), observed_paths=observed_paths
    ) == (DataPath(observed_paths[0]),)
